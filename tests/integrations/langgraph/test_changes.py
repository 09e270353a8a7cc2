"""Wherever LangGraph calls the user's code, a rerun neither loses nor repeats what that code has changed."""

import asyncio
import operator
from dataclasses import dataclass, field
from typing import Annotated

import pytest
from tests.agents import new_agent

pytest.importorskip("langchain")

from langchain.agents import create_agent, middleware
from langchain_core.callbacks import get_usage_metadata_callback
from langchain_core.messages import AIMessage
from langchain_core.runnables import RunnableConfig
from langchain_core.tools import tool
from langgraph.config import get_config, get_store
from langgraph.func import task
from langgraph.graph import END, START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.runtime import get_runtime
from langgraph.types import interrupt
from tests.integrations.crashes import approver
from tests.integrations.langgraph.langgraph_apps import ACTIONS, Script, crash_everywhere, history, turn

from actonce.integrations.langgraph import durable, effect, mutations
from actonce.testing import Harness

pytestmark = pytest.mark.slow


@dataclass
class Basket:
    items: list = field(default_factory=list)


class State(MessagesState):
    files: Annotated[list, operator.add]
    notes: list
    seen: list


def chain(*nodes):
    named = [(f"n{number}", node) for number, node in enumerate(nodes)]
    return StateGraph(State, context_schema=Basket).add_sequence(named).add_edge(START, "n0")


def change(name: str):
    """Changes all that code in a node can reach."""
    options = get_config()["configurable"]
    get_runtime().context.items.append(name)
    options["audit"].append(name)
    options["__pregel_send"]([("files", [name])])
    get_store().put(("names",), name, {"count": 1 + bool(get_store().get(("names",), name))})


def failing(name):
    change(name)
    raise ValueError(name)


def catching(state):
    for name in "ab":
        with pytest.raises(ValueError, match=name):
            effect(refusals=ValueError)(failing)(name)


def each(function):
    return lambda state: function("a") or function("b")


def in_tools(node):
    calls = AIMessage("", tool_calls=[{"name": "change", "args": {"name": name}, "id": name} for name in "ab"])
    return chain(lambda state: {"messages": [calls]}, node)


def wrapping(request, call):
    change(request.tool_call["id"])
    return call(request)


def collecting(state):
    for future in [task(lambda name: name, name="echo")(name) for name in "ab"]:
        change(future.result())


PLACES = {
    "nodes": lambda: chain(lambda state: change("a"), lambda state: change("b")),
    "parallel nodes": lambda: (
        chain(lambda state: change("a")).add_node("b", lambda _: change("b")).add_edge(START, "b")
    ),
    "edge": lambda: chain(lambda state: None).add_conditional_edges("n0", lambda state: each(change)(state) or END),
    "tools": lambda: in_tools(ToolNode([change])),
    "tool wrapper": lambda: in_tools(
        ToolNode([tool("change", description="?")(lambda name: "")], wrap_tool_call=wrapping)
    ),
    "effects": lambda: chain(each(effect(change))),
    "failed effects": lambda: chain(catching),
    "tasks": lambda: chain(each(lambda name: task(change)(name).result())),
    "caller of tasks": lambda: chain(collecting),
}


STOPS = {"failed effects": "an effect is in doubt", "tasks": "during a @task", "caller of tasks": "during a @task"}
"""The note of a failed effect is a step during that effect."""


def report(state):
    interrupt("order?")
    stored = [item.key * item.value["count"] for item in get_store().search(("names",))]
    return {"seen": list(map(sorted, (get_runtime().context.items, state["files"], stored)))}


def handler_of(builder, *, is_sync=False):
    graph = durable(chain(builder.compile(), report).compile(), reads=["change"])

    def run(method, ctx, audit):
        return method({"files": []}, {"configurable": {"audit": audit}}, context={}, approve=approver(ctx))

    async def handler(ctx, _):
        return [*(await run(graph.ainvoke, ctx, audit := []))["seen"], sorted(audit)]

    def sync_handler(ctx, _):
        return [*run(graph.invoke, ctx, audit := [])["seen"], sorted(audit)]

    return sync_handler if is_sync else handler


@pytest.mark.parametrize("is_sync", [False, pytest.param(True, marks=pytest.mark.soak)])
@pytest.mark.parametrize("place", PLACES)
def test_the_context_the_state_and_the_store_are_restored(place, is_sync):
    assert (
        crash_everywhere(handler_of(PLACES[place](), is_sync=is_sync), may_stop=STOPS.get(place))[0] == [["a", "b"]] * 4
    )


def test_a_node_does_not_see_the_changes_of_its_subgraph_before_it_calls_that():
    inner = chain(lambda state: change("a"), lambda state: change("b")).compile()
    builder = chain(lambda state: None if get_runtime().context.items else inner.invoke(state))
    assert crash_everywhere(handler_of(builder))[0] == [["a", "b"]] * 4


def test_the_own_context_of_an_inner_graph_is_restored():
    inner = chain(*[lambda state: get_runtime().context.items.append("a")] * 2).compile()

    def node(state):
        inner.invoke({"files": []}, context=(basket := Basket()))
        return {"files": basket.items}

    graph = durable(chain(node).add_node(node).add_edge(START, "node").compile())
    assert crash_everywhere(lambda ctx, _: graph.invoke({"files": []})["files"])[0] == ["a"] * 4


def overlapping(*more):
    """The slow node has made its change when the quick one finishes."""

    async def slow(state):
        change("a")
        await asyncio.sleep(0.5)

    async def quick(state):
        await asyncio.sleep(0.1)
        change("b")

    return chain(slow).add_node("quick", chain(quick, *more).compile() if more else quick).add_edge(START, "quick")


def test_overlapping_changes_are_recorded_together(monkeypatch):
    assert crash_everywhere(handler_of(overlapping()))[0] == [["a", "b"]] * 4
    monkeypatch.setattr(
        mutations.Mutations,
        "finish",
        lambda self, *_, **options: [self._close(name, set()) for name in list(self._groups)],
    )
    with pytest.raises(AssertionError, match="'a', 'a', 'b'"):
        crash_everywhere(handler_of(overlapping()))


def test_a_rerun_stops_if_a_subgraph_has_gone_on_from_an_unrecorded_change():
    handler = handler_of(overlapping(lambda state: None))
    assert crash_everywhere(handler, may_stop="changed in place")[0] == [["a", "b"]] * 4
    with pytest.raises(AssertionError, match="return the value instead"):
        crash_everywhere(handler)


def test_a_change_that_cannot_be_stored_stops_only_a_rerun(caplog):
    graph = durable(chain(lambda state: get_runtime().context.items.append(iter(()))).compile())

    def handler(ctx, _):
        return graph.invoke({"files": []}, context=Basket())["files"]

    assert turn(handler)[0][0] == []
    assert "will fail if it is replayed" in caplog.text
    assert "context.items holds" in str(turn(handler, crash_at="before return")[0][0])


def test_state_that_is_changed_in_place_is_restored(caplog):
    mutations._warn_once.cache_clear()

    def returning(state):
        state["notes"].append("c")
        return {"notes": state["notes"]}

    def extend(items, more):
        items += more
        return items

    class Extended(State):
        log: Annotated[list, extend]

    nodes = [lambda state: state["notes"].append("a"), lambda state: state["notes"].append("b"), returning]
    nodes += [lambda state: {"log": ["x"]}, lambda state: {"log": ["y"]}]
    graph = durable(
        StateGraph(Extended).add_sequence(list(zip("abcde", nodes, strict=True))).add_edge(START, "a").compile()
    )

    async def handler(ctx, _):
        state = await graph.ainvoke({"notes": []})
        return state["notes"] + state["log"]

    assert crash_everywhere(handler)[0] == list("abcxy")
    assert caplog.text.count("in place") == caplog.text.count("the state's 'notes' in place") == 1


def test_an_effect_writes_through_the_config_of_its_node():
    @effect
    def save(config):
        config["configurable"]["__pregel_send"]([("files", ["a"])])

    def node(state, config: RunnableConfig):
        save(config)

    graph = durable(chain(node).compile())
    assert crash_everywhere(lambda ctx, _: graph.invoke({"files": []})["files"])[0] == ["a"]


def test_middleware_keeps_its_changes_its_limit_and_the_usage():
    class Auditing(middleware.AgentMiddleware):
        def before_agent(self, state, runtime):
            runtime.context.items.append("hook")

        before_model = after_model = after_agent = before_agent

        def wrap_model_call(self, request, call):
            request.runtime.context.items.append("call")
            return call(request)

        wrap_tool_call = wrap_model_call

    @effect
    def buy():
        """Buys."""
        ACTIONS.append("buy")

    model = Script(lines=[[("buy", {})], [("buy", {})], "done"])
    graph = durable(
        create_agent(model, [buy], middleware=[Auditing(), middleware.ToolCallLimitMiddleware(run_limit=1)])
    )

    def handler(ctx, _):
        with get_usage_metadata_callback() as counter:
            state = graph.invoke({"messages": ["hi"]}, context=(basket := Basket()))
        return [len(basket.items), counter.usage_metadata["script"]["total_tokens"], history(state)]

    result, _, _, actions = crash_everywhere(handler)
    assert (result[:2], actions) == ([12, 9], ["buy"])


PANEL = {}


def test_changes_are_kept_in_a_part_of_the_context_that_a_global_dict_holds_too():
    graph = durable(chain(lambda state: get_runtime().context.items[0].items.append("tea")).compile())
    agent = new_agent("shop")

    @agent.task("job", conversation=lambda payload: "ada")
    async def job(ctx, payload):
        basket = PANEL["ada"] = Basket()
        await graph.ainvoke({"notes": []}, context=Basket([basket]))
        await ctx.sleep("1h")
        return basket.items

    with Harness(agent, strict=True) as bot:
        assert bot.submit("job").result(within="2h") == ["tea"]


@pytest.mark.parametrize("crash", [None, "after effect", "before return"])
def test_an_effect_returns_the_content_and_the_artifact_of_its_tool(crash):
    """LangChain takes only a tuple from such a tool. Its MCP tools are of this kind."""
    written = []

    @tool(response_format="content_and_artifact")
    @effect
    async def write(path: str) -> tuple[str, dict]:
        """Write a file."""
        written.append(path)
        return "written", {"bytes": 5}

    graph = durable(chain(ToolNode([write])).compile())
    agent = new_agent("files")

    @agent.task("write", conversation=lambda path: path)
    async def write_file(ctx, path: str) -> list:
        call = {"id": "1", "name": "write", "args": {"path": path}}
        result = (await graph.ainvoke({"messages": [AIMessage("", tool_calls=[call])]}))["messages"][-1]
        return [result.content, result.artifact]

    with Harness(agent) as bot:
        if crash:
            bot.crash(at=crash)
        assert bot.submit("write", "notes.md").result() == ["written", {"bytes": 5}]
    assert written == ["notes.md"]


def test_a_skipped_tool_with_an_artifact_is_not_reported_as_failed():
    @tool(response_format="content_and_artifact")
    @effect
    async def write(path: str):
        """Write a file."""
        raise ConnectionResetError

    graph = durable(chain(ToolNode([write], handle_tool_errors=True)).compile())
    agent = new_agent("files")

    @agent.task("write", conversation=lambda path: path, on_doubt="skip")
    async def write_file(ctx, path: str) -> list:
        call = {"id": "1", "name": "write", "args": {"path": path}}
        result = (await graph.ainvoke({"messages": [AIMessage("", tool_calls=[call])]}))["messages"][-1]
        return [result.status, result.content]

    with Harness(agent) as bot:
        assert bot.submit("write", "notes.md").result(within="5m") == ["success", "null"]
