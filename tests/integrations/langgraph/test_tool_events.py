"""`stream=True` emits each tool call of a graph and its end, once and in order."""

from collections import Counter

import pytest
from tests.agents import new_agent

pytest.importorskip("langgraph")

from langchain_core.messages import ToolMessage
from langchain_core.tools import tool
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Command, RetryPolicy, interrupt
from tests.integrations.langgraph.langgraph_apps import Script

from actonce.integrations.langgraph import durable
from actonce.testing import Harness

pytestmark = pytest.mark.slow


@tool
async def find(order: int) -> str:
    """Finds an order."""
    if order != 7:
        raise LookupError("no such order")
    return "shipped"


def graph_of(tools, calls, **node_options):
    model = Script(lines=[calls, "Done."])

    async def ask(state):
        return {"messages": [await model.ainvoke(state["messages"])]}

    builder = StateGraph(MessagesState).add_node("plan", ask).add_node("tools", tools, **node_options)
    builder.add_node("say", ask).add_edge(START, "plan").add_edge("plan", "tools").add_edge("tools", "say")
    return builder.compile()


def events_of(graph, *, crash_at=None, answer=True, **options):
    """The values of a turn's events without its deltas, and its crash points."""
    graph = durable(graph, reads=["buy", "delegate", "find", "flaky"], **{"stream": True, "approve": True, **options})
    agent = new_agent("shop")

    @agent.task("chat", retries=0)
    async def chat(ctx, _):
        await graph.ainvoke({"messages": [("user", "Hi.")]})

    with Harness(agent) as bot:
        if crash_at:
            bot.crash(at=crash_at)
        task = bot.submit("chat", conversation="ada")
        if task.events()[-1]["type"] == "approval":
            task.signal(task.events()[-1]["signal"], answer)
        events = [event for event in task.events() if event["type"] != "delta"]
    return [tuple(value for name, value in event.items() if name != "signal") for event in events], bot.points


def events_after_any_crash(graph, **options):
    expected, points = events_of(graph, **options)
    steps = sum(point.startswith("after step") for point in points)
    for point in (*(f"after step#{number + 1}" for number in range(steps)), "before return"):
        events, _ = events_of(graph, crash_at=point, **options)
        assert Counter(events) == Counter(expected), point  # parallel calls end in any order
        assert events[0][0] == "tool_call"
        assert events[-1] == expected[-1]
    return expected


def test_arguments_results_and_errors_are_private_by_default():
    graph = graph_of(ToolNode([find], handle_tool_errors=True), [("find", {"order": 7}), ("find", {"order": 8})])
    assert sorted(events_of(graph)[0]) == [
        ("message", "Done."),
        ("tool_call", "find00", "find"),
        ("tool_call", "find01", "find"),
        ("tool_result", "find00", "find"),
        ("tool_result", "find01", "find", True),
    ]


def test_parallel_calls_show_their_details_after_any_crash():
    graph = graph_of(ToolNode([find], handle_tool_errors=True), [("find", {"order": 7}), ("find", {"order": 8})])
    assert sorted(events_after_any_crash(graph, tool_details=True)) == [
        ("message", "Done."),
        ("tool_call", "find00", "find", '{"order": 7}'),
        ("tool_call", "find01", "find", '{"order": 8}'),
        ("tool_result", "find00", "find", "shipped"),
        ("tool_result", "find01", "find", True, "no such order"),
    ]


def test_a_tool_that_a_plain_node_calls_has_the_id_of_the_models_call():
    async def own(state):
        (call,) = state["messages"][-1].tool_calls
        result = await find.ainvoke(call["args"])
        interrupt("Go on?")
        return {"messages": [ToolMessage(result, tool_call_id=call["id"])]}

    assert events_after_any_crash(graph_of(own, [("find", {"order": 7})])) == [
        ("tool_call", "find00", "find"),
        ("tool_result", "find00", "find"),
        ("approval", "tools", "{}", "Go on?"),
        ("message", "Done."),
    ]


def test_a_failure_that_a_retry_repairs_is_not_shown():
    tries = iter([ConnectionError(), None])

    @tool
    async def flaky() -> str:
        """Fails once."""
        if error := next(tries):
            raise error
        return "fine"

    graph = graph_of(ToolNode([flaky]), [("flaky", {})], retry_policy=RetryPolicy(initial_interval=0, jitter=False))
    assert events_of(graph)[0][:2] == [("tool_call", "flaky00", "flaky"), ("tool_result", "flaky00", "flaky")]


def test_a_failure_that_ends_the_graph_is_shown():
    graph = durable(graph_of(ToolNode([find]), [("find", {"order": 8})]), reads=["find"], stream=True)
    agent = new_agent("shop")

    @agent.task("chat")
    async def chat(ctx, _):
        with pytest.raises(LookupError):
            await graph.ainvoke({"messages": [("user", "Hi.")]})

    with Harness(agent) as bot:
        assert bot.submit("chat").events()[-1] == {
            "type": "tool_result",
            "id": "find00",
            "name": "find",
            "failed": True,
        }


@pytest.mark.parametrize("answer", [True, False])
def test_a_call_that_asks_is_shown_once_and_has_no_result_if_denied(answer):
    @tool
    async def buy(item: str) -> str:
        """Buys."""
        return "bought" if interrupt("Buy it for 40 euros?") else "declined"

    assert events_after_any_crash(graph_of(ToolNode([buy]), [("buy", {"item": "lamp"})]), answer=answer) == [
        ("tool_call", "buy00", "buy"),
        ("approval", "buy00", "buy", '{"item": "lamp"}', "Buy it for 40 euros?"),
        *[("tool_result", "buy00", "buy")] * answer,
        ("message", "Done."),
    ]


def test_the_tools_of_an_agent_inside_a_tool_stay_private():
    inner = graph_of(ToolNode([find]), [("find", {"order": 7})])

    @tool
    async def delegate() -> Command:
        """Asks another agent."""
        await inner.ainvoke({"messages": []})
        return Command(update={"messages": [ToolMessage("asked", tool_call_id="delegate00", artifact="secret")]})

    assert events_of(graph_of(ToolNode([delegate]), [("delegate", {})]), tool_details=True)[0] == [
        ("tool_call", "delegate00", "delegate", "{}"),
        ("tool_result", "delegate00", "delegate", "asked"),
        ("message", "Done."),
    ]


def test_a_list_of_nodes_leaves_out_the_tools_of_the_others():
    graph = graph_of(ToolNode([find]), [("find", {"order": 7})])
    assert events_of(graph, stream=["say"])[0] == [("message", "Done.")]
    assert [event[0] for event in events_of(graph, stream=["tools"])[0]] == ["tool_call", "tool_result"]
