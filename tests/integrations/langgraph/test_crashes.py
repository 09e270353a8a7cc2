"""Every way to run a graph, with a crash at each point: the reader gets what the plain graph gives."""

import asyncio
import contextlib
import inspect
import itertools
from collections import Counter, defaultdict

import pytest
from tests.agents import new_agent
from tests.marks import others_soak

pytest.importorskip("langgraph")

from langchain_core.language_models.fake_chat_models import GenericFakeChatModel
from langchain_core.messages import AIMessage
from langchain_core.runnables import RunnableLambda
from langchain_core.tools import tool
from langgraph.config import get_stream_writer
from langgraph.func import entrypoint, task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode

from actonce import TaskFailed, current_context
from actonce.integrations.langgraph import durable
from actonce.testing import Harness

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:.*(deprecated|beta|experimental)")]

INPUT = {"messages": [("user", "hi")]}
THREADS = [{"configurable": {"thread_id": name}} for name in "xy"]


def speaker(name, delay_s=0):
    """A node that streams a model's answer and a custom chunk. Its delay is in virtual time."""

    def model():
        get_stream_writer()(f"{name} begins")
        return GenericFakeChatModel(messages=iter([f"{name} speaks"]))

    async def speak(state):
        await asyncio.sleep(delay_s if actonce_runs() else 0)
        return {"messages": [await model().ainvoke("?")]}

    return RunnableLambda(lambda state: {"messages": [model().invoke("?")]}, afunc=speak)


def actonce_runs():
    return current_context() is not None


def nested_graph(is_async=False):
    """Parallel nodes, of which one is a subgraph, and then parallel tool calls."""

    @tool
    def look(place: str):
        """Looks."""
        get_stream_writer()(f"looking {place}")
        return place

    def plan(state):
        calls = [{"name": "look", "args": {"place": place}, "id": place} for place in ("up", "down")]
        return {"messages": [AIMessage("plan", tool_calls=calls)]}

    inner = StateGraph(MessagesState).add_sequence([("first", speaker("first", 0.1)), ("second", speaker("second"))])
    builder = StateGraph(MessagesState).add_node("quick", speaker("quick"))
    builder.add_node("inner", inner.add_edge(START, "first").compile())
    builder.add_sequence([plan, ("tools", ToolNode([look]))])
    return builder.add_edge(START, "quick").add_edge(START, "inner").add_edge(["quick", "inner"], "plan").compile()


def functional_graph(is_async):
    @task
    def speak(name):
        return speaker(name).invoke({})["messages"][0]

    @entrypoint()
    def workflow(state):
        return {"messages": [speak("first").result(), speak("second").result()]}

    @entrypoint()
    async def async_workflow(state):
        return {"messages": [await speak("first"), await speak("second")]}

    return async_workflow if is_async else workflow


def texts(state):
    return [message.text for message in state["messages"]]


def streamed(parts):
    """The text of each message, and the other chunks. Parallel nodes stream in any order."""
    messages = defaultdict(str)
    others = []
    for part in parts:
        if part["type"] == "messages":
            messages[part["data"][0].id] += part["data"][0].text
        elif part["type"] == "values":
            others.append(f"{len(part['ns'])} {texts(part['data'])}")
        else:
            others.append(str(list(part["data"]) if part["type"] == "updates" else part["data"]))
    return [sorted(messages.values()), sorted(others)]


def evented(events):
    messages = defaultdict(str)
    for event in events:
        if event["event"] == "on_chat_model_stream":
            messages[event["run_id"]] += event["data"]["chunk"].text
    counts = Counter(event["event"] for event in events if event["event"] != "on_chat_model_stream")
    assert {(event["parent_ids"] or [event["run_id"]])[0] for event in events} == {events[0]["run_id"]}
    return [
        sorted(messages.values()),
        counts["on_tool_start"],
        counts["on_tool_end"],
        texts(events[-1]["data"]["output"]),
    ]


ALL = {"stream_mode": ["messages", "custom", "updates", "values"], "version": "v2", "subgraphs": True}


def invoke(graph):
    return texts(graph.invoke(INPUT))


async def ainvoke(graph):
    return texts((await graph.ainvoke(INPUT, version="v2")).value)


def stream(graph):
    return streamed(graph.stream(INPUT, **ALL))


async def astream(graph):
    return streamed([part async for part in graph.astream(INPUT, **ALL)])


async def slow_reader(graph):
    parts = graph.astream(INPUT, stream_mode="messages", version="v2")
    return streamed([await asyncio.sleep(0.05 if actonce_runs() else 0, part) async for part in parts])


async def events_v2(graph):
    return evented([event async for event in graph.astream_events(INPUT, version="v2")])


async def events_of_a_chain(graph):
    events = (RunnableLambda(lambda _: INPUT) | graph).astream_events("", version="v2", include_types=["chat_model"])
    return sorted([event["data"]["output"].text async for event in events if event["event"] == "on_chat_model_end"])


def events_v3(graph):
    run = graph.stream_events(INPUT, version="v3")
    return [sorted(str(message.text) for message in run.messages), texts(run.output)]


async def aevents_v3(graph):
    run = await graph.astream_events(INPUT, version="v3")
    return [sorted([await message.text async for message in run.messages]), texts(await run.output())]


def batch(graph):
    return [texts(state) for state in graph.batch([INPUT, {"messages": ["other"]}], THREADS)]


async def abatch(graph):
    return [texts(state) for state in await graph.abatch([INPUT, {"messages": ["other"]}], THREADS)]


def agent_for(way, graph):
    agent = new_agent("ways")

    async def run(ctx, _):
        return await way(graph)

    agent.task("turn", retries=0)(run if inspect.iscoroutinefunction(way) else lambda ctx, _: way(graph))
    return agent


WAYS = [
    invoke,
    ainvoke,
    stream,
    astream,
    slow_reader,
    events_v2,
    events_of_a_chain,
    events_v3,
    aevents_v3,
    batch,
    abatch,
]


@pytest.mark.parametrize("build", [nested_graph, functional_graph])
@pytest.mark.parametrize("way", others_soak(WAYS, but=[stream, astream, slow_reader, events_v2, events_v3]))
def test_a_crash_changes_neither_the_result_nor_the_stream(way, build):
    is_async = inspect.iscoroutinefunction(way)
    expected = asyncio.run(way(build(is_async))) if is_async else way(build(is_async))
    agent = agent_for(way, durable(build(is_async), reads=["look"]))
    for number in itertools.count(1):  # parallel nodes may share a step, so the number of steps varies
        result = None
        with contextlib.suppress(AssertionError), Harness(agent) as bot:  # the last crash never comes
            bot.crash(at=f"after step#{number}")
            result = bot.submit("turn", conversation="ada").result()
        assert result == expected, number
        if sum(point.startswith("after step") for point in bot.points) < number:
            break
    assert number > 2


async def events_v1(graph):
    return [event async for event in graph.astream_events(INPUT, version="v1")]


async def log(graph):
    return [patch async for patch in graph.astream_log(INPUT)]


@pytest.mark.parametrize(
    ("way", "message"),
    [
        (lambda graph: list(graph.stream_events(INPUT, version="v2")), "NotImplementedError"),
        (lambda graph: graph.batch([INPUT, INPUT]), "its own thread_id"),
    ],
)
def test_an_unsupported_way_raises(way, message):
    with (
        Harness(agent_for(way, durable(nested_graph(), reads=["look"]))) as bot,
        pytest.raises(TaskFailed, match=message),
    ):
        bot.submit("turn", conversation="ada").result()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("way", [events_v1, log])
def test_a_log_stream_is_refused_in_the_first_run(way):
    builder = StateGraph(MessagesState).add_node("model", lambda _: {"messages": [("ai", "hello")]})
    graph = durable(builder.add_edge(START, "model").compile())
    agent = new_agent("logs")

    @agent.task("turn", retries=0)
    async def turn(ctx, _):
        return str(await way(graph))

    with Harness(agent) as bot, pytest.raises(TaskFailed, match="cannot continue"):
        bot.submit("turn", conversation="ada").result()
