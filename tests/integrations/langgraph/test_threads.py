"""Whose thread a graph gets, what a long one costs, how one is imported, and how a web process reads it."""

import asyncio
import operator
import os
from typing import Annotated, TypedDict

import pytest
from tests.agents import new_agent
from tests.integrations.local import outcome, running

pytest.importorskip("langgraph")

from langgraph.channels import DeltaChannel
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.store.memory import InMemoryStore
from langgraph.types import Command, interrupt

from actonce import Client, SyncClient, TaskFailed
from actonce.integrations.langgraph import compatibility, durable, history, read_history, read_state
from actonce.testing import Harness

pytestmark = pytest.mark.slow

ADA = {"configurable": {"thread_id": "ada"}}


class Log(TypedDict):
    log: Annotated[list, operator.add]


def build(name="node", node=lambda state: None, state=Log, **options):
    return StateGraph(state).add_node(name, node).add_edge(START, name).compile(**options)


def asking(**options):
    return build("inner", build("ask", lambda state: {"log": [interrupt("?")]}), **options)


def saying(graph, word, config=None):
    return lambda ctx: graph.invoke({"log": [word]}, config)["log"]


CHAT = durable(build())
SUPPORT = durable(asking())
LABELLER = durable(build(checkpointer=InMemorySaver()))


@pytest.fixture
def turn():
    """Runs a function as a sync handler. Its attribute `bot` is the harness."""
    agent = new_agent("threads")
    bodies = []
    for kind in ("chat", "other"):
        agent.task(kind, retries=0)(lambda ctx, index: bodies[index](ctx))

    def run(body, kind="chat", conversation="ada"):
        bodies.append(body)
        return run.bot.submit(kind, len(bodies) - 1, conversation=conversation).result()

    with Harness(agent) as run.bot:
        yield run


# Several graphs


def test_a_graph_with_another_checkpointer_is_refused_the_thread_of_the_first(turn):
    first, second = (durable(build(checkpointer=InMemorySaver())) for _ in range(2))
    with pytest.raises(TaskFailed, match="thread=NAME"):
        turn(lambda ctx: [saying(graph, "a")(ctx) for graph in (first, second)])
    turn(saying(CHAT, "a"))
    for body in (saying(LABELLER, "b"), lambda ctx: LABELLER.get_state().values):
        with pytest.raises(TaskFailed, match=r"LABELLER would get the thread of .*CHAT"):
            turn(body)


@pytest.mark.parametrize(("config", "warnings"), [(None, 1), (ADA, 0)])
def test_graphs_share_a_thread_with_a_warning_unless_they_name_it(turn, caplog, config, warnings):
    second = durable(build("second"))
    for word in "ab":
        turn(saying(CHAT, word, ADA))
        log = turn(saying(second, word.upper(), config))
    assert log == ["a", "A", "b", "B"]
    assert caplog.text.count("share a thread") == warnings


def test_a_graph_takes_neither_the_answer_nor_the_unfinished_run_of_another(turn):
    turn(saying(SUPPORT, "a"))
    with pytest.raises(TaskFailed, match="resume with the graph that asked"):
        turn(lambda ctx: CHAT.invoke(Command(resume="yes")))
    chosen = iter([CHAT, SUPPORT])
    turn.bot.crash(at="after step")
    with pytest.raises(TaskFailed, match="choose the graph in a step"):
        turn(lambda ctx: next(chosen).invoke({"log": []}))


def test_a_store_of_one_process_is_kept_with_a_warning(caplog):
    durable(build())
    assert not caplog.text
    store = InMemoryStore()
    assert durable(build(store=store)).store is store
    assert "InMemoryStore, is not replicated" in caplog.text


@pytest.mark.parametrize("eager_start", [False, True], ids=["lazy", "eager"])
def test_a_rerun_gives_branches_the_thread_in_their_recorded_order(eager_start):
    agent = new_agent("threads")

    @agent.task("chat", retries=1)
    async def chat(ctx, _):
        words = "ab" if ctx.attempt == 1 else "ba"
        first_has_ended = asyncio.Event()

        async def say(word):
            if word == "b" and ctx.attempt == 1:
                await first_has_ended.wait()
            state = await CHAT.ainvoke({"log": [word]})
            first_has_ended.set()
            return word, state["log"]

        logs = await asyncio.gather(*[asyncio.create_task(say(word), eager_start=eager_start) for word in words])
        if ctx.attempt == 1:
            raise RuntimeError("once more")
        return dict(logs)

    with Harness(agent) as bot:
        assert bot.submit("chat", conversation="ada").result(within="1h") == {"a": ["a"], "b": ["a", "b"]}


def test_a_named_thread_is_apart(turn):
    named = durable(build(), thread="labels")
    assert [turn(saying(CHAT, "a")), turn(saying(named, "b")), turn(saying(named, "c", ADA))] == [
        ["a"],
        ["b"],
        ["b", "c"],
    ]
    turn(lambda ctx: named.checkpointer.delete_thread("ada"))
    assert [turn(saying(CHAT, "d")), turn(saying(named, "e"))] == [["a", "d"], ["e"]]
    assert turn(lambda ctx: [saying(graph, "f")(ctx) for graph in (CHAT, named)], conversation=None) == [["f"], ["f"]]


def test_a_graph_keeps_its_thread_when_its_nodes_change(turn):
    old, new = (durable(build(name)) for name in ("old", "new"))
    turn(saying(old, "a"))
    assert turn(saying(new, "b")) == ["a", "b"]


def test_a_turn_fails_if_a_deploy_removes_the_node_that_it_is_in(turn):
    inner = StateGraph(Log).add_sequence([(name, lambda state: None) for name in "ab"]).add_edge(START, "a").compile()
    versions = iter([durable(build(name, inner)) for name in ("old", "new")])
    turn.bot.crash(at="after step")
    with pytest.raises(TaskFailed, match="node 'old', which the graph no longer has"):
        turn(lambda ctx: next(versions).invoke({"log": []}))


def test_a_turn_fails_if_a_deploy_removes_its_next_node(turn):
    builders = [StateGraph(Log).add_sequence([(name, lambda state: None) for name in names]) for names in ("ab", "ac")]
    versions = iter([durable(builder.add_edge(START, "a").compile()) for builder in builders])
    turn.bot.crash(at="after step")
    with pytest.raises(TaskFailed, match="node 'b', which the graph no longer has"):
        turn(lambda ctx: next(versions).invoke({"log": []}))


def test_a_resume_from_another_kind_is_refused(turn):
    graph = durable(asking())
    turn(saying(graph, "a"))
    with pytest.raises(TaskFailed, match="Two kinds of task never share"):
        turn(lambda ctx: graph.invoke(Command(resume="yes")), kind="other")


# Checkpoints


def test_a_fork_has_the_values_of_its_original(turn):
    def fork(ctx):
        CHAT.invoke({"log": ["a"]})
        original = next(state for state in CHAT.get_state_history() if state.next == ("node",))
        return CHAT.get_state(CHAT.update_state(original.config, None, as_node="__copy__")).values

    assert turn(fork) == {"log": ["a"]}


def test_streamed_checkpoints_have_the_configs_of_the_history(turn):
    def compare(ctx):
        streamed = [chunk["config"] for chunk in CHAT.stream({"log": []}, stream_mode="checkpoints")]
        return streamed[::-1] == [state.config for state in CHAT.get_state_history()]

    assert turn(compare)


def test_copied_checkpoints_go_on(turn):
    old = build(checkpointer=InMemorySaver())
    old.invoke({"log": ["a"]}, ADA)

    def copy(step):
        for one in list(old.checkpointer.list(ADA))[::step]:
            CHAT.checkpointer.put(one.parent_config or ADA, one.checkpoint, one.metadata, {})

    with pytest.raises(TaskFailed, match="oldest one first"):
        turn(lambda ctx: copy(1))
    turn(lambda ctx: copy(-1))
    assert turn(saying(CHAT, "b")) == ["a", "b"]


@pytest.mark.parametrize("cache_bytes", [0, 2**22])
def test_a_turn_reads_only_the_end_of_a_long_thread(turn, monkeypatch, cache_bytes):
    class State(TypedDict):
        first: str
        large: bytes
        count: Annotated[int, DeltaChannel(lambda total, added: total + sum(added), snapshot_frequency=2)]

    class Visits(TypedDict):
        visits: Annotated[int, operator.add]

    lasting = build(state=Visits, checkpointer=True)

    def node(state):
        visits = lasting.invoke({"visits": 1})["visits"]
        assert build().invoke({"log": ["a"]}) == {"log": ["a"]}
        assert visits == state["count"]
        return {"large": os.urandom(100_000)}

    graph = durable(build(node=node, state=State))
    read = []
    unpack = history.unpack_segment
    monkeypatch.setattr(history, "unpack_segment", lambda packed: read.append(1) or unpack(packed))
    monkeypatch.setattr(history, "CACHE_BYTES_MAX", cache_bytes)
    turn(lambda ctx: graph.invoke({"first": "kept", "count": 1})["count"])
    for _ in range(24):
        read.clear()
        assert turn(lambda ctx: graph.invoke({"count": 1})["first"]) == "kept"
        assert len(read) <= (1 if cache_bytes else 14)
    early = turn(lambda ctx: list(graph.get_state_history())[-3].config)
    turn(lambda ctx: graph.update_state(early, {"first": "edited"}))
    assert turn(lambda ctx: [graph.get_state().values[name] for name in ("first", "count")]) == ["edited", 1]


# Import


def paused_app():
    """An app whose thread waits at an interrupt in a subgraph."""
    old = asking(checkpointer=InMemorySaver())
    old.invoke({"log": ["old"]}, ADA)
    return old


def test_an_imported_thread_resumes_after_a_takeover_without_the_old_database(turn):
    old = paused_app()
    graph = durable(old)

    def answer(ctx):
        if ctx.has_step("asked"):
            old.checkpointer.delete_thread("ada")
        (question,) = graph.get_state().interrupts
        ctx.step("asked", str)
        return graph.invoke(Command(resume={question.id: "yes"}))["log"]

    turn.bot.crash(at="after step asked")
    assert turn(answer) == ["old", "old", "yes"]
    assert turn(lambda ctx: len(list(graph.get_state_history()))) == 3


@pytest.mark.parametrize("is_imported", [False, True])
@pytest.mark.parametrize("removal", ["erase", "delete_thread"])
def test_a_removed_thread_is_not_imported(turn, removal, is_imported):
    graph = durable(paused_app())
    if is_imported:
        assert turn(saying(graph, "a")) == ["old", "a"]
    turn(lambda ctx: ctx.erase_conversation() if removal == "erase" else graph.checkpointer.delete_thread("ada"))
    assert turn(saying(graph, "b")) == ["b"]


def test_an_import_that_cannot_be_right_fails(turn, monkeypatch):
    graph = durable(paused_app())
    with monkeypatch.context() as patch:
        patch.setattr(InMemorySaver, "list", None)
        with pytest.raises(TaskFailed, match="could not be imported"):
            turn(saying(graph, "a"))
    assert turn(saying(graph, "a")) == ["old", "a"]
    with pytest.raises(TaskFailed, match="to another conversation"):
        turn(saying(graph, "b"), kind="other")


@pytest.mark.anyio
async def test_a_client_reads_a_thread_before_its_import_after_it_and_after_a_deletion(tmp_path, monkeypatch):
    monkeypatch.setattr("actonce.facade.status.memory.PAGE_BYTES", 1)
    graph = durable(paused_app())
    agent = new_agent("threads")
    large = os.urandom(200_000)

    @agent.task("chat")
    async def chat(ctx, word):
        before = graph.get_state().values["log"] if word == "a" else None
        return [before, len((await graph.ainvoke({"log": [word]}))["log"])]

    async with running(agent, tmp_path) as replica, Client(replica.address) as client:
        assert (await read_state(client, "chat", "ada", graph)).values == {"log": ["old"]}
        assert await outcome(replica, "chat", "a", conversation="ada") == [["old"], 2]
        await outcome(replica, "chat", large, conversation="ada")
        state = await read_state(client, "chat", "ada", graph, subgraphs=True)
        assert state.values == {"log": ["old", "a", large]}
        assert (state.interrupts[0].value, state.tasks[0].state.next) == ("?", ("ask",))

        def read():
            with SyncClient(replica.address) as blocking:
                return read_history(blocking, "chat", "ada", asking(), limit=5)

        assert [len(one.values["log"]) for one in await asyncio.to_thread(read)] == [3, 2, 2, 1, 1]
        await replica.delete_conversation("chat", "ada")
        assert await read_history(replica, "chat", "ada", graph) == []
        assert await outcome(replica, "chat", "b", conversation="ada") == [None, 1]


def test_a_changed_private_part_is_named(monkeypatch):
    monkeypatch.setattr(ToolNode, "_func", ToolNode._afunc)
    with pytest.raises(ImportError, match=r"ToolNode\._func has changed.*pip install langgraph=="):
        compatibility.check_private_parts()
