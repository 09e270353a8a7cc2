"""No option turns a graph's durability off, or is ignored without a warning."""

import copy
import subprocess
import sys

import pytest

pytest.importorskip("langgraph")

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.store.memory import InMemoryStore
from langgraph.types import interrupt
from tests.integrations.crashes import agent_of
from tests.integrations.langgraph.langgraph_apps import ACTIONS, Script, history, turn

from actonce import ConfigError, TaskFailed
from actonce.features.detector import graphs
from actonce.integrations.langgraph import Store, durable
from actonce.integrations.warning import warn_once

pytestmark = pytest.mark.slow

HELLO = {"messages": [("user", "Hi.")]}


@pytest.fixture
def warnings(caplog):
    """Returns the adapter's warnings so far."""
    warn_once.cache_clear()
    graphs._warn_once.cache_clear()
    return lambda: [record.getMessage() for record in caplog.records if record.name.startswith("actonce.")]


async def model(state):
    ACTIONS.append("model")
    return {"messages": [await Script(lines=["Hello there"]).ainvoke("?")]}


def graph_of(node=model, **arguments):
    return StateGraph(MessagesState).add_node("node", node).add_edge(START, "node").compile(**arguments)


def run_twice(run_agent, handler):
    bot = run_agent(agent_of(handler))
    for key in "12":
        bot.submit("turn", key=key, conversation=key).result()


def assigned(graph, saver):
    graph.checkpointer = saver
    return graph


@pytest.mark.parametrize(
    "give",
    [
        assigned,
        lambda graph, saver: assigned(graph, saver).with_config(tags=["a"]),
        lambda graph, saver: assigned(copy.copy(graph), saver),
        lambda graph, saver: graph.copy({"checkpointer": saver}),
    ],
)
def test_a_checkpointer_that_comes_later_is_only_imported_from(give):
    saver = InMemorySaver()
    thread = {"configurable": {"thread_id": "ada"}}
    graph_of(lambda state: {}, checkpointer=saver).invoke({"messages": [("user", "Earlier.")]}, thread)
    stored = len(list(saver.list(thread)))
    graph = give(durable(graph_of(), stream=True), saver)

    async def handler(ctx, _):
        return history(await graph.ainvoke(HELLO))

    assert turn(handler, crash_at="before return")[0] == (
        ["Earlier.", "Hi.", "Hello there"],
        "Hello there",
        0,
        ["model"],
    )
    assert len(list(saver.list(thread))) == stored


@pytest.mark.parametrize("nothing", [None, False])
def test_a_graph_whose_checkpointer_is_removed_stays_durable(nothing):
    for graph in (assigned(durable(graph_of()), nothing), durable(graph_of()).copy({"checkpointer": nothing})):

        async def handler(ctx, _, graph=graph):
            await graph.ainvoke(HELLO)

        assert turn(handler, crash_at="before return")[0][3] == ["model"]


def test_a_copy_with_a_checkpointer_leaves_the_original_alone():
    graph = durable(graph_of())
    graph.copy({"checkpointer": InMemorySaver()})
    assert graph._owner.previous is None


def test_a_store_that_comes_later_is_checked(warnings):
    graph = durable(graph_of())
    local = graph.store = InMemoryStore()
    assert graph.with_config(tags=["a"]).store is local
    assert ["is not replicated" in text for text in warnings()] == [True]
    assert isinstance(graph.copy({"store": None}).store, Store)


@pytest.mark.parametrize(
    "arguments",
    [
        {"stream_mode": ["values", "updates"]},
        {"stream_mode": "updates"},
        {"stream_mode": "updates", "subgraphs": True},
        {"stream_mode": ["updates"], "subgraphs": True},
        {"stream_mode": "updates", "version": "v2"},
        {"stream_mode": "messages"},
        {"stream_mode": ["custom", "updates"]},
    ],
)
def test_stream_true_emits_beside_any_stream_mode_and_leaves_the_chunks_alone(arguments):
    def shape(value):
        if isinstance(value, list | tuple):
            return [type(value).__name__, *map(shape, value)]
        return sorted(value) if isinstance(value, dict) else type(value).__name__

    def handler_of(stream):
        graph = durable(graph_of(), stream=stream)

        async def handler(ctx, _):
            return shape(await graph.ainvoke(HELLO, **arguments))

        return handler

    expected = turn(handler_of(False))[0][0]
    for point in (None, "before return"):
        assert turn(handler_of(True), crash_at=point)[0][:2] == (expected, "Hello there")


@pytest.mark.parametrize(
    ("arguments", "warning"),
    [
        ({"durability": "exit"}, "durability= has no effect"),
        ({"checkpoint_during": False}, "durability= has no effect"),
        ({"quota": "llm"}, "quota=, which has no effect there: pass it to durable()"),
        ({"aprove": True}, "aprove=, which has no effect there: check its name"),
        ({"durability": "sync", "interrupt_before": [], "debug": False, "approve": False}, None),
    ],
)
def test_an_argument_without_an_effect_gets_one_warning(run_agent, warnings, arguments, warning):
    graph = durable(graph_of())

    async def handler(ctx, _):
        await graph.ainvoke(HELLO, **arguments)

    run_twice(run_agent, handler)
    assert [warning in text for text in warnings()] == [True] * bool(warning)


@pytest.mark.parametrize("arguments", [{"approve": "yes"}, {"tool_details": True}, {"tool_details": 1, "stream": True}])
def test_a_bad_option_is_refused(arguments):
    with pytest.raises(ConfigError, match=next(iter(arguments))):
        durable(graph_of(), **arguments)


@pytest.mark.parametrize(("arguments", "count"), [({}, 1), ({"stream": False}, 0)])
def test_a_reader_of_the_graphs_own_stream_is_told_that_nothing_is_emitted(run_agent, warnings, arguments, count):
    graph = durable(graph_of(), stream=True, tool_details=True)

    async def handler(ctx, _):
        return len([event async for event in graph.astream_events(HELLO, **arguments)])

    run_twice(run_agent, handler)
    assert ["emits nothing" in text for text in warnings()] == [True] * count


def test_the_options_of_a_subgraph_get_a_warning_unless_its_parent_has_them(run_agent, warnings):
    graph = durable(graph_of(durable(graph_of(), quota="llm", stream=True)), stream=True)

    async def handler(ctx, _):
        await graph.ainvoke(HELLO)

    run_twice(run_agent, handler)
    assert [text.startswith("quota='llm' has no effect on a subgraph") for text in warnings()] == [True]


@pytest.mark.parametrize(("approve", "count"), [(None, 1), (False, 0)])
def test_an_interrupt_that_a_stream_does_not_show_gets_a_warning(run_agent, warnings, approve, count):
    graph = durable(graph_of(lambda state: interrupt("Sure?")), stream=True, approve=approve)
    run_twice(run_agent, lambda ctx, _: len(graph.invoke(HELLO)["__interrupt__"]))
    assert ["pass approve=True" in text for text in warnings()] == [True] * count


def test_a_search_by_meaning_is_refused_even_in_an_empty_store(run_agent):
    graph = durable(graph_of())
    bot = run_agent(agent_of(lambda ctx, query: graph.store.search(("notes",), query=query)))
    assert [bot.submit("turn", query, conversation="ada").result() for query in (None, "")] == [[], []]
    with pytest.raises(TaskFailed, match=r"cannot search with query=.*use filter="):
        bot.submit("turn", "tea", conversation="ada").result(within="1h")


def test_the_former_tag_for_private_text_gets_a_warning(run_agent, warnings):
    private = Script(lines=["Notes."]).with_config(tags=["langsmith:nostream"])
    graph = durable(graph_of(lambda state: {"messages": [private.invoke("?")]}), stream=True)
    run_twice(run_agent, lambda ctx, _: history(graph.invoke(HELLO)))
    assert ["tag with 'nostream'" in text for text in warnings()] == [True]


def test_a_plain_graph_gets_a_warning_only_outside_steps_and_durable_graphs(run_agent, warnings):
    plain = graph_of(lambda state: {})
    outer = durable(graph_of(plain))

    async def work():
        return history(await plain.ainvoke(HELLO))

    async def recorded(ctx, _):
        await ctx.step("work", work)
        await ctx.step("sync work", lambda: history(plain.invoke(HELLO)))
        await ctx.effect("act", work)
        await outer.ainvoke(HELLO)

    run_twice(run_agent, recorded)
    run_twice(run_agent, lambda ctx, _: history(outer.invoke(HELLO)))
    plain.invoke(HELLO)
    assert not warnings()
    run_twice(run_agent, lambda ctx, _: history(graph_of(plain).invoke(HELLO)))
    assert ["the handler of 'turn' runs a LangGraph graph that is not durable" in one for one in warnings()] == [True]


def test_a_plain_graph_gets_a_warning_in_a_program_that_never_imports_the_adapter():
    program = """
import sys
from langgraph.graph import START, MessagesState, StateGraph
from actonce import Agent
from actonce.testing import Harness

graph = StateGraph(MessagesState).add_node("node", lambda state: {}).add_edge(START, "node").compile()
agent = Agent("plain")

@agent.task("chat")
async def chat(ctx, _):
    await graph.ainvoke({"messages": []})

with Harness(agent) as bot:
    bot.submit("chat").result()
assert "actonce.integrations.langgraph" not in sys.modules
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=True)
    assert done.stderr.count("graph that is not durable") == 1
