"""The LangGraph adapter on one real replica. A failed attempt stands for a takeover: both rerun the handler."""

import asyncio
import contextlib
import gc
import inspect
import json
import operator
import os
import subprocess
import sys
import weakref
from collections import Counter
from types import SimpleNamespace
from typing import Annotated, TypedDict

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS, blocks
from tests.integrations.local import outcome, running
from tests.integrations.model_server import NO_TELEMETRY, ModelServer, call_tools, place_in_turn, say
from tests.marks import require
from tests.release.program import CURRENT

import actonce
from actonce.features.quotas.pool import Pool
from actonce.model.loading import load_agent
from actonce.server.real_world import RealWorld

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


class Log(TypedDict):
    log: Annotated[list, operator.add]


class Crash(Exception):
    pass


@pytest.fixture
def lg(monkeypatch):
    """The names of LangGraph and of the adapter."""
    for name, value in NO_TELEMETRY.items():
        monkeypatch.setenv(name, value)
    modules = ["langgraph.graph", "langgraph.types", "langgraph.func", "langgraph.prebuilt"]
    modules += ["langchain_core.messages", "langchain_core.tools", "actonce.integrations.langgraph"]
    loaded = [require(module) for module in modules]
    return SimpleNamespace(**{name: getattr(module, name) for module in loaded for name in module.__all__})


@pytest.fixture
async def turn(tmp_path):
    """Runs a function as the next turn of one conversation, with retries if it raises `Crash`."""
    agent = new_agent("graphs")
    agent.quota("llm", 1000, "1m", tokens=100_000)
    bodies = []

    @agent.task("async", retries=3)
    async def run_async(ctx, index):
        try:
            return await bodies[index](ctx)
        except Crash:
            raise
        except Exception as error:
            raise actonce.NonRetryable(f"{type(error).__name__}: {error}") from error

    @agent.task("sync", retries=1)
    def run_sync(ctx, index):
        return bodies[index](ctx)

    async with running(agent, tmp_path) as replica:

        async def run(body, conversation="chat"):
            bodies.append(body)
            kind = "async" if inspect.iscoroutinefunction(body) else "sync"
            return await outcome(replica, kind, len(bodies) - 1, conversation=conversation)

        yield run


async def drop_cancelled_timers():
    """A cancelled timer keeps its handler's context alive. asyncio drops such timers once it has over a hundred."""
    for _ in range(200):
        asyncio.get_running_loop().call_later(3600, print).cancel()
    await asyncio.sleep(0)


def crash_once(name="crash"):
    """Ends the first attempt."""
    if actonce.current_context().attempt == 1:
        raise Crash(name)


def chain(lg, calls, *names, crashes=(), **options):
    """A compiled graph of nodes in a row. Each logs its name; a pair gives a node's function instead."""
    builder = lg.StateGraph(Log)

    def logging(name):
        def node(state):
            calls[name] += 1
            if name in crashes:
                crash_once()
            return {"log": [name]}

        return name, node

    nodes = [logging(name) if isinstance(name, str) else name for name in names]
    builder.add_sequence(nodes)
    builder.add_edge(lg.START, nodes[0][0])
    return builder.compile(**options)


def tool_graph(lg, *tools):
    builder = lg.StateGraph(lg.MessagesState)
    builder.add_node("tools", lg.ToolNode(tools))
    builder.add_edge(lg.START, "tools")
    return lg.durable(builder.compile(), reads=["quick", "slow"])


def asking_for(lg, *names):
    return {"messages": [lg.AIMessage("", tool_calls=[{"name": name, "args": {}, "id": name} for name in names])]}


async def test_the_checkpointer_passes_the_conformance_suite(lg, turn):
    conformance = require("langgraph.checkpoint.conformance")

    @conformance.checkpointer_test(name="Actonce")
    async def checkpointer():
        yield lg.Checkpointer()

    passed = {}
    for capability in require("langgraph.checkpoint.conformance.capabilities").Capability:

        async def validate(ctx, name=capability.value):
            result = (await conformance.validate(checkpointer, capabilities={name})).results[name]
            return [result.tests_passed, result.failures]

        passed[capability.value], failures = await turn(validate, conversation=capability.value)
        assert failures == []
    optional = sum(passed.pop(name) for name in ("delete_for_runs", "copy_thread", "prune"))
    assert (sum(passed.values()), optional) == (58, 23)


@pytest.mark.parametrize("style", ["async", "sync", "own loop", "thread"])
async def test_a_rerun_resumes_at_the_node_that_did_not_finish(lg, turn, style):
    calls = Counter()
    graph = lg.durable(chain(lg, calls, "a", ("inner", chain(lg, calls, "b", "c", crashes="c")), "d"))
    start = {"log": ["in"]}

    async def on_loop(ctx):
        return await (graph.ainvoke(start) if style == "async" else asyncio.to_thread(graph.invoke, start))

    def in_thread(ctx):
        return graph.invoke(start) if style == "sync" else asyncio.run(graph.ainvoke(start))

    state = await turn(on_loop if style in ("async", "thread") else in_thread)
    assert state == {"log": ["in", "a", "in", "a", "b", "c", "d"]}
    assert calls == Counter("abccd")


async def test_a_rerun_does_not_pass_a_breakpoint(lg, turn):
    calls = Counter()
    graph = lg.durable(chain(lg, calls, "plan", "act", interrupt_before=["act"]))

    async def ask(ctx):
        await graph.ainvoke({"log": []})
        crash_once()
        return list(graph.get_state({}).next)

    async def approve(ctx):
        return await graph.ainvoke(None)

    assert await turn(ask) == ["act"]
    assert calls == {"plan": 1}
    assert await turn(approve) == {"log": ["plan", "act"]}


async def test_an_answer_is_not_given_to_the_next_question(lg, turn):
    def question(name):
        return name, lambda state: {"log": [lg.interrupt(name)]}

    calls = Counter()
    inner = chain(lg, calls, question("first"), "work", question("second"), crashes=["work"])
    graph = lg.durable(chain(lg, calls, ("inner", inner)))

    def sending(value):
        async def body(ctx):
            state = await graph.ainvoke(value)
            return [one.value for one in state.get("__interrupt__", ())] or state["log"]

        return body

    assert await turn(sending({"log": []})) == ["first"]
    assert await turn(sending(lg.Command(resume="yes"))) == ["second"]
    assert await turn(sending(lg.Command(resume="no"))) == ["yes", "work", "no"]


async def test_several_runs_and_an_update_in_one_handler_are_replayed(lg, turn):
    calls = Counter()

    def ask(state):
        calls["ask"] += 1
        return {"log": [lg.interrupt("?")]}

    graph = lg.durable(chain(lg, calls, "a", ("ask", ask), "b"))
    seen = []

    async def body(ctx):
        first = await graph.ainvoke({"log": []})
        seen.append(first["__interrupt__"][0].id)
        await graph.ainvoke(lg.Command(resume={seen[0]: "yes"}))
        await graph.aupdate_state({}, {"log": ["edit"]}, as_node="ask")
        last = await graph.ainvoke(None)
        crash_once()
        return [last["log"], len(list(graph.get_state_history({})))]

    assert await turn(body) == [["a", "yes", "b", "edit", "b"], 7]
    assert calls == {"a": 1, "ask": 2, "b": 2}
    assert seen[0] == seen[1]


async def test_a_caught_error_is_raised_again_in_a_rerun(lg, turn):
    calls = Counter()

    def flaky(state):
        calls["flaky"] += 1
        if calls["flaky"] == 1:
            raise ConnectionResetError("down")
        return {"log": ["up"]}

    graph = lg.durable(chain(lg, calls, "a", ("flaky", flaky)))

    async def body(ctx):
        with pytest.raises(ConnectionResetError, match="down"):
            await graph.ainvoke({"log": []})
        state = await graph.ainvoke(None)
        crash_once()
        return state

    assert await turn(body) == {"log": ["a", "up"]}
    assert calls == {"a": 1, "flaky": 2}


async def test_a_key_in_the_url_of_a_nodes_error_is_not_stored(lg, turn, tmp_path):
    key = "made-up-key-0123456789"

    def fetch(state):
        raise ConnectionResetError(f"https://example.org/forecast?api_key={key}")

    graph = lg.durable(chain(lg, Counter(), "a", ("fetch", fetch)))

    async def body(ctx):
        with pytest.raises(ConnectionResetError):
            await graph.ainvoke({"log": []})
        return (await graph.aget_state({})).tasks[0].error

    assert await turn(body) == "ConnectionResetError('https://example.org/forecast?api_key=***')"
    assert not [file for file in tmp_path.rglob("*") if file.is_file() and key.encode() in file.read_bytes()]


@pytest.mark.parametrize("mode", ["values", "updates", ["custom", "updates"]])
@pytest.mark.parametrize("crashes", ["b", "c"])
async def test_a_resumed_stream_has_the_chunks_of_an_undisturbed_one(lg, turn, mode, crashes):
    def speak(state):
        require("langgraph.config").get_stream_writer()("word")

    graph = lg.durable(chain(lg, Counter(), "a", ("speak", speak), "b", "c", crashes=crashes))
    expected = list(chain(lg, Counter(), "a", ("speak", speak), "b", "c").stream({"log": []}, stream_mode=mode))

    async def body(ctx):
        assert [chunk async for chunk in graph.astream({"log": []}, stream_mode=mode)] == expected

    await turn(body)


async def test_a_reader_may_stop_at_the_interrupt(lg, turn):
    graph = lg.durable(chain(lg, Counter(), "a", ("ask", lambda state: {"log": [lg.interrupt("?")]})))

    async def ask(ctx):
        async for chunk in graph.astream({"log": []}):
            if "__interrupt__" in chunk:
                return

    async def answer(ctx):
        pending = [one.value for one in graph.get_state({}).interrupts]
        return [pending, await graph.ainvoke(lg.Command(resume="yes"))]

    await turn(ask)
    assert await turn(answer) == [["?"], {"log": ["a", "yes"]}]


async def test_a_finished_tool_call_is_not_repeated_with_its_node(lg, turn):
    calls = Counter()
    recorded = asyncio.Event()

    @lg.tool
    async def quick():
        """Finishes."""
        calls["quick"] += 1
        asyncio.current_task().add_done_callback(lambda _: recorded.set())
        return "quick"

    @lg.tool
    async def slow():
        """Fails once, after its sibling's record."""
        calls["slow"] += 1
        await recorded.wait()
        for number in range(3):
            await actonce.current_context().step(actonce.Step("pause", key=number), int)
        crash_once()
        return "slow"

    graph = tool_graph(lg, quick, slow)

    async def body(ctx):
        return [one.content for one in (await graph.ainvoke(asking_for(lg, "quick", "slow")))["messages"]]

    assert await turn(body) == ["", "quick", "slow"]
    assert calls == {"quick": 1, "slow": 2}


async def test_effects_run_once_through_retries_interrupts_and_turns(lg, turn):
    sent = []

    @lg.effect
    async def send(text):
        sent.append(text)
        return lg.AIMessage(text)

    @lg.effect
    def send_if_approved():
        sent.append(lg.interrupt("first"))

    attempts = Counter()

    async def node(state):
        replies = [await send("one"), await send("two")]
        attempts["node"] += 1
        if attempts["node"] == 1:
            raise ConnectionError
        await asyncio.to_thread(send_if_approved)
        return {"log": [*(reply.content for reply in replies), lg.interrupt("second")]}

    builder = lg.StateGraph(Log)
    builder.add_node("node", node, retry_policy=lg.RetryPolicy(initial_interval=0, jitter=False))
    builder.add_edge(lg.START, "node")
    graph = lg.durable(builder.compile())

    def sending(value):
        async def body(ctx):
            state = await graph.ainvoke(value)
            return [one.value for one in state.get("__interrupt__", ())] or state["log"]

        return body

    assert await turn(sending({"log": []})) == ["first"]
    assert await turn(sending(lg.Command(resume="yes"))) == ["second"]
    assert await turn(sending(lg.Command(resume="no"))) == ["one", "two", "no"]
    assert sent == ["one", "two", "yes"]


@pytest.mark.parametrize("ending", ["interrupt", "error"])
async def test_an_effect_that_outlasts_its_node_is_not_repeated_by_the_next_turn(lg, turn, ending):
    """`asyncio.gather`, as in a `ToolNode`, raises while its other calls go on."""
    sent, is_sending, has_ended = [], asyncio.Event(), asyncio.Event()

    @lg.effect
    async def send():
        sent.append("mail")
        is_sending.set()
        await has_ended.wait()

    async def ask():
        await is_sending.wait()
        if has_ended.is_set():
            return
        asyncio.get_running_loop().call_later(0.2, has_ended.set)
        if ending == "error":
            raise ConnectionError
        lg.interrupt("pay?")

    async def node(state):
        await asyncio.gather(send(), ask())

    graph = lg.durable(lg.StateGraph(Log).add_node("node", node).add_edge(lg.START, "node").compile())

    async def first(ctx):
        with contextlib.suppress(ConnectionError):
            await graph.ainvoke({"log": []})

    async def second(ctx):
        await has_ended.wait()
        await graph.ainvoke(lg.Command(resume="yes") if ending == "interrupt" else None)

    await turn(first)
    await turn(second)
    assert sent == ["mail"]


async def test_a_skipped_effect_is_not_repeated_by_a_later_turn(lg, turn):
    sent = []

    @lg.effect(on_doubt="skip")
    def send():
        sent.append("mail")
        raise actonce.SinkUnknown("no answer")

    def node(state):
        return {"log": [send(), lg.interrupt("?")]}

    graph = lg.durable(chain(lg, Counter(), ("node", node)))
    await turn(lambda ctx: graph.invoke({"log": []})["log"])
    assert await turn(lambda ctx: graph.invoke(lg.Command(resume="ok"))) == {"log": [None, "ok"]}
    assert sent == ["mail"]


async def test_an_effect_that_a_stored_thread_holds_as_in_doubt_is_not_repeated_by_a_later_turn(lg, turn, monkeypatch):
    calls = require("actonce.integrations.langgraph.calls")
    sent = []

    def finish_as_0_9_0(call, result, *, answers):
        run, root = call._run, call._checkpoints[""]
        key = f"{run.context.task}/send#0"
        run.add(calls.Call(thread=run.thread.id, checkpoint=root, key=call.key, result=None, doubt=key))
        raise actonce.EffectInDoubt("no answer", key)

    @lg.effect
    def send():
        sent.append("mail")

    def node(state):
        with pytest.raises(actonce.EffectInDoubt):
            send()
        return {"log": [lg.interrupt("?")]}

    graph = lg.durable(chain(lg, Counter(), ("node", node)))
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(calls.NodeCall, "finish", finish_as_0_9_0)
        await turn(lambda ctx: graph.invoke({"log": []})["log"])
    assert await turn(lambda ctx: graph.invoke(lg.Command(resume="ok"))) == {"log": ["ok"]}
    assert sent == ["mail"]


async def test_effects_of_a_subgraph_without_checkpoints_run_once_each(lg, turn):
    sent = []

    @lg.effect
    def send():
        sent.append(len(sent))

    nodes = [(name, lambda state: send()) for name in "xy"]
    graph = lg.durable(
        chain(lg, Counter(), ("inner", chain(lg, Counter(), *nodes, "z", crashes="z", checkpointer=False)))
    )
    assert await turn(lambda ctx: graph.invoke({"log": []})) == {"log": ["z"]}
    assert sent == [0, 1]


async def test_the_functional_api_resumes_after_its_finished_tasks(lg, turn):
    calls = Counter()

    @lg.effect
    async def send():
        calls["send"] += 1

    @lg.task
    async def double(number):
        calls[number] += 1
        return number * 2

    @lg.entrypoint()
    async def workflow(number):
        await send()
        first = await double(number)
        second = await double(first)
        crash_once()
        return second

    graph = lg.durable(workflow)

    async def body(ctx):
        result = await graph.ainvoke(1)
        if ctx.attempt == 2:
            raise Crash
        return result

    assert await turn(body) == 4
    assert calls == {"send": 1, 1: 1, 2: 1}


async def test_a_task_does_not_get_the_effect_of_one_that_is_skipped(lg, turn):
    @lg.effect
    def send(to):
        return f"sent to {to}"

    @lg.task
    async def notify(to):
        if to == "bob":
            crash_once()
        return await asyncio.to_thread(send, to)

    @lg.entrypoint()
    async def workflow(names):
        return [await notify(name) for name in names]

    async def body(ctx):
        return await lg.durable(workflow).ainvoke(["ada", "bob"])

    assert await turn(body) == ["sent to ada", "sent to bob"]


async def test_store_writes_count_once_and_are_shared_by_conversations(lg, turn):
    def counting(name):
        def node(state, *, store):
            item = store.get(("users", "ada"), "visits")
            store.put(("users", "ada"), "visits", {"count": 1 + (item.value["count"] if item else 0)})
            if name == "b":
                crash_once()

        return name, node

    graph = lg.durable(chain(lg, Counter(), counting("a"), counting("b")))
    await turn(lambda ctx: graph.invoke({"log": []}))

    def read(ctx):
        store = graph.store
        store.put(("users", "bob", "notes"), "é" * 500, {"count": 9})
        store.put(("teams",), "gone", {})
        store.delete(("teams",), "gone")
        assert store.list_namespaces() == [("users", "ada"), ("users", "bob", "notes")]
        assert store.list_namespaces(suffix=("*", "notes"), max_depth=2) == [("users", "bob")]
        assert [item.value for item in store.search(("users",), filter={"count": {"$gt": 5}})] == [{"count": 9}]
        assert [item.key for item in store.search(("users",), limit=1, offset=1)] == ["visits"]
        return store.get(("users", "ada"), "visits").value

    assert await turn(read, conversation="other") == {"count": 2}


@pytest.fixture
def minutes_pass(monkeypatch):
    """Moves the clock by which memory expires."""
    wall = RealWorld.wall
    passed = []
    monkeypatch.setattr(RealWorld, "wall", lambda self: wall(self) + 60 * sum(passed))
    return passed.append


async def test_a_read_extends_the_ttl_of_an_item(lg, turn, minutes_pass):
    def reads(state, *, store):
        store.get(("notes",), "got")
        store.get(("notes",), "peeked", refresh_ttl=False)
        store.search(("notes",), filter={"name": "found"})

    graph = lg.durable(chain(lg, Counter(), ("reads", reads), "later", crashes=["later"]))
    store = graph.store

    def names(ctx):
        return sorted(item.key for item in store.search(("notes",), refresh_ttl=False))

    await turn(lambda ctx: [store.put(("notes",), one, {"name": one}, ttl=10) for one in ("got", "peeked", "found")])
    for _ in range(2):
        minutes_pass(7)
        await turn(lambda ctx: graph.invoke({"log": []}))
    assert await turn(names) == ["found", "got"]
    assert await turn(lambda ctx: ctx.step("read", lambda: store.get(("notes",), "got").value)) == {"name": "got"}
    minutes_pass(11)
    assert await turn(names) == []


@pytest.mark.parametrize("value", [None, {"new": True}])
async def test_a_read_undoes_no_concurrent_write_or_deletion(lg, turn, minutes_pass, value):
    store = lg.durable(chain(lg, Counter(), "a")).store
    await turn(lambda ctx: store.put(("notes",), "one", {"new": False}, ttl=10))

    async def read_while_another_writes(ctx):
        assert store.get(("notes",), "one") is not None
        has_read.set()
        await has_written.wait()

    def read(ctx):
        return [item.value for item in store.search(("notes",), refresh_ttl=False)]

    has_read, has_written = asyncio.Event(), asyncio.Event()
    reader = asyncio.create_task(turn(read_while_another_writes, "reader"))
    await has_read.wait()
    await turn(lambda ctx: store.put(("notes",), "one", value, ttl=1))
    has_written.set()
    await reader
    assert await turn(read) == ([value] if value else [])
    minutes_pass(2)
    assert await turn(read) == []


@pytest.mark.parametrize("cache_bytes", [0, 2**20])
async def test_checkpoints_share_their_messages_and_can_be_pruned(lg, turn, cache_bytes, monkeypatch):
    monkeypatch.setattr(require("actonce.integrations.langgraph.history"), "CACHE_BYTES_MAX", cache_bytes)
    builder = lg.StateGraph(lg.MessagesState)
    builder.add_node("model", lambda state: {"messages": [lg.AIMessage(os.urandom(5000).hex())]})
    builder.add_edge(lg.START, "model")
    graph = lg.durable(builder.compile())
    attempts = []

    def stored_bytes(ctx):
        return [
            len(segment)
            for name in ctx.conversation.map("langgraph/threads")
            for segment in ctx.conversation.list(name)
        ]

    async def chat(ctx):
        attempts.append(weakref.ref(ctx))
        await graph.ainvoke({"messages": [("user", "hi")]})
        return stored_bytes(ctx)

    async def prune(ctx):
        graph.checkpointer.prune(["chat"])

    async def read(ctx):
        return [len(list(graph.get_state_history({}))), len(graph.get_state({}).values["messages"])]

    for _ in range(20):
        sizes = await turn(chat)
    assert len(sizes) == 20
    assert max(sizes) < 8000
    assert await turn(read) == [60, 40]
    await turn(prune)
    assert await turn(read) == [1, 40]
    await drop_cancelled_timers()
    gc.collect()
    assert attempts[10]() is None


@pytest.mark.parametrize("style", ["async", "sync"])
async def test_model_calls_and_their_retries_are_charged(lg, turn, style, monkeypatch):
    charges = []
    finish = Pool.finish

    def record(pool, reserved, used, **options):
        charges.append({one.unit: amount for one, amount in zip(pool.spec.resources, used, strict=True)})
        finish(pool, reserved, used, **options)

    monkeypatch.setattr(Pool, "finish", record)
    with ModelServer(lambda request: say("Hello.")) as server:
        model = require("langchain_openai").ChatOpenAI(model="scripted", base_url=server.url(), api_key="unused")

        async def ask(state):
            return {"log": [(await model.ainvoke("hi")).content]}

        node = ask if style == "async" else lambda state: {"log": [model.invoke("hi").content]}
        graph = lg.durable(chain(lg, Counter(), ("model", node)), quota="llm")

        async def body(ctx):
            return await graph.ainvoke({"log": []})

        server.refuse_next(2, status=500)
        assert await turn(body) == {"log": ["Hello."]}
    assert [(charge["requests"], charge["tokens"]) for charge in charges] == [(1, 0), (1, 0), (1, 100)]


@pytest.mark.parametrize(
    ("misuse", "message"),
    [
        (lambda ctx: ctx.memory.put("name", 1), "a node of a durable graph cannot write to memory"),
        (lambda ctx: ctx.from_thread(ctx.step, "step", int), "needs a key in a node of a durable graph"),
        (lambda ctx: ctx.from_thread(ctx.spawn, "sync", 0), "needs a key in a node of a durable graph"),
    ],
)
async def test_what_a_skipped_node_would_lose_is_refused(lg, turn, misuse, message):
    graph = lg.durable(chain(lg, Counter(), ("node", lambda state: misuse(actonce.current_context()))))

    async def body(ctx):
        await graph.ainvoke({"log": []})

    with pytest.raises(actonce.TaskFailed, match=message):
        await turn(body)


async def test_misuse_says_what_to_do(lg, turn):
    graph = lg.durable(chain(lg, Counter(), "a"))
    with pytest.raises(actonce.ConfigError, match="only inside an Actonce task"):
        graph.invoke({"log": []})
    with pytest.raises(actonce.ConfigError, match=r"pass builder\.compile\(\)"):
        lg.durable(lg.StateGraph(Log))

    def on(config, target=graph):
        async def body(ctx):
            return await target.ainvoke({"log": []}, config)

        return body

    assert await turn(on(None), conversation=None) == {"log": ["a"]}
    with pytest.raises(actonce.TaskFailed, match="needs a conversation"):
        await turn(on({"configurable": {"thread_id": 7}}), conversation=None)
    with pytest.raises(actonce.TaskFailed, match="has no quota 'gpt'"):
        await turn(on(None, lg.durable(graph, quota="gpt")))


def test_without_langgraph_the_import_names_the_install_command():
    code = "import sys; sys.modules['langchain_core'] = None; import actonce.integrations.langgraph"
    done = subprocess.run([sys.executable, "-c", code], env=CURRENT.environment(), capture_output=True, text=True)
    assert "pip install '.[langgraph]'" in done.stderr.splitlines()[-1]


async def test_the_example_of_the_guide_keeps_its_history(lg, tmp_path):
    file = tmp_path / "bot.py"
    file.write_text(blocks(DOCS / "howto" / "langgraph.md")[0][1])
    async with running(load_agent(f"{file}:agent"), tmp_path) as replica:
        replies = [await outcome(replica, "reply", {"chat": "ada", "text": "hello"}) for _ in range(2)]
    assert replies == ["Message 1", "Message 2"]


async def test_the_example_sends_its_mail_after_the_approval(lg, tmp_path, monkeypatch):
    require("langchain_openai")
    monkeypatch.chdir(tmp_path)
    replies = [call_tools(("send_mail", {"to": "bob", "text": "late"})), say("Sent.")]
    with ModelServer(lambda request: replies[place_in_turn(request) - 1]) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        async with running(
            load_agent(f"{DOCS.parent / 'examples/integrations/langgraph_mail.py'}:agent"), tmp_path
        ) as replica:
            assert "Send 'late' to bob?" in await outcome(replica, "chat", {"chat": "ada", "text": "Mail Bob"})
            assert await outcome(replica, "chat", {"chat": "ada", "text": "yes"}) == "Sent."
    assert (tmp_path / "outbox.txt").read_text() == "To bob: late\n"


@pytest.fixture
def llm(lg):
    """The real OpenAI client, and its prompts so far. The answer to the second "a" is the JSON for "a 2"."""
    asked = []

    def script(request):
        prompt = request["messages"][-1]["content"]
        asked.append(prompt)
        return say(json.dumps({"text": f"{prompt} {asked.count(prompt)}"}))

    with ModelServer(script) as server:
        model = require("langchain_openai").ChatOpenAI(model="scripted", base_url=server.url(), api_key="unused")
        yield SimpleNamespace(model=model, asked=asked)


def said(*messages):
    return json.loads("".join(message.text for message in messages))["text"]


@pytest.mark.parametrize("method", ["invoke", "ainvoke", "stream", "astream", "structured"])
async def test_a_finished_model_call_is_not_repeated_with_its_node(lg, turn, llm, method, monkeypatch):
    charges = []
    finish = Pool.finish
    monkeypatch.setattr(Pool, "finish", lambda *args, **options: charges.append(finish(*args, **options)))

    class Answer(require("pydantic").BaseModel):
        text: str

    def ask(prompt):
        if method == "structured":
            return llm.model.with_structured_output(Answer).invoke(prompt).text
        return said(*llm.model.stream(prompt)) if method == "stream" else said(llm.model.invoke(prompt))

    async def ask_async(prompt):
        if method == "astream":
            return said(*[chunk async for chunk in llm.model.astream(prompt)])
        return said(await llm.model.ainvoke(prompt))

    def node(state):
        first = ask("a")
        crash_once()
        return {"log": [first, ask("a")]}

    async def async_node(state):
        first = await ask_async("a")
        crash_once()
        return {"log": [first, await ask_async("a")]}

    graph = lg.durable(chain(lg, Counter(), ("node", async_node if method[0] == "a" else node)), quota="llm")

    async def body(ctx):
        modes = ["values"] if method == "structured" else ["values", "messages"]
        chunks = [chunk async for chunk in graph.astream({"log": []}, stream_mode=modes)]
        return [chunks[-1][1]["log"], "".join(chunk[0].text for mode, chunk in chunks if mode == "messages")]

    log, streamed = await turn(body)
    assert log == ["a 1", "a 2"]
    assert streamed == ("" if method == "structured" else '{"text": "a 1"}{"text": "a 2"}')
    assert len(llm.asked) == len(charges) == 2


@pytest.mark.parametrize("then", ["calls again", "works on"])
async def test_an_answer_is_written_while_its_node_still_runs(lg, turn, llm, then, monkeypatch):
    """As after a kill, the first attempt writes nothing more once it has reached a certain point."""
    journal = require("actonce.integrations.langgraph.journal").Journal
    flush = journal.flush
    written = asyncio.Event()
    dead = []

    async def flush_unless_dead(self, context):
        if context.attempt not in dead:
            await flush(self, context)
            if llm.asked:
                written.set()

    monkeypatch.setattr(journal, "flush", flush_unless_dead)
    if then == "calls again":
        monkeypatch.setattr(require("actonce.integrations.langgraph.run"), "ANSWER_DELAY_S", 3600)

    async def node(state):
        first = said(await llm.model.ainvoke("a"))
        await (llm.model.ainvoke("b") if then == "calls again" else written.wait())
        dead.append(1)
        crash_once()
        return {"log": [first]}

    graph = lg.durable(chain(lg, Counter(), ("node", node)))

    async def body(ctx):
        return await graph.ainvoke({"log": []})

    assert await turn(body) == {"log": ["a 1"]}


async def test_a_node_with_one_model_call_takes_one_step(lg, turn, llm, monkeypatch):
    journal = require("actonce.integrations.langgraph.journal")

    async def recorded(packed):
        recorded.calls += 1
        return packed

    recorded.calls = 0
    monkeypatch.setattr(journal, "_recorded", recorded)
    monkeypatch.setattr(require("actonce.integrations.langgraph.run"), "ANSWER_DELAY_S", 3600)
    graph = lg.durable(chain(lg, Counter(), ("node", lambda state: {"log": [said(llm.model.invoke("a"))]})))
    assert await turn(lambda ctx: graph.invoke({"log": []})) == {"log": ["a 1"]}
    assert recorded.calls == 1


async def test_answers_stay_with_their_prompts_through_an_interrupt(lg, turn, llm):
    prompts = ["a", "b", "old"]

    def node(state):
        answers = [said(llm.model.invoke(prompt)) for prompt in prompts]
        return {"log": [*answers, lg.interrupt("?")]}

    graph = lg.durable(chain(lg, Counter(), ("node", node)))
    await turn(lambda ctx: graph.invoke({"log": []})["log"])
    prompts = ["new", "b", "a"]
    assert await turn(lambda ctx: graph.invoke(lg.Command(resume="ok"))) == {"log": ["new 1", "b 1", "a 1", "ok"]}


async def test_a_retry_policy_a_new_run_and_time_travel_ask_the_model_again(lg, turn, llm):
    def node(state):
        answer = said(llm.model.invoke("a"))
        if answer < "a 3":
            raise ConnectionError(answer)
        return {"log": [answer]}

    builder = lg.StateGraph(Log).add_edge(lg.START, "node")
    builder.add_node("node", node, retry_policy=lg.RetryPolicy(initial_interval=0, jitter=False, max_attempts=2))
    graph = lg.durable(builder.compile())

    def body(ctx):
        with pytest.raises(ConnectionError, match="a 2"):
            graph.invoke({"log": []})
        return graph.invoke(None)

    def travel(ctx):
        return graph.invoke(None, next(one.config for one in graph.get_state_history({}) if one.next == ("node",)))

    assert await turn(body) == {"log": ["a 3"]}
    assert await turn(travel) == {"log": ["a 4"]}


def test_an_answer_that_is_played_back_keeps_its_tool_calls(lg, llm):
    answer = asking_for(lg, "look")["messages"][0]
    (chunk,) = require("actonce.integrations.langgraph.playback").Playback.of(llm.model, answer).stream("a")
    assert (chunk + lg.AIMessageChunk("")).tool_calls == answer.tool_calls


async def test_a_tool_node_that_a_function_calls_records_its_calls(lg, turn):
    calls = Counter()

    @lg.tool
    def look():
        """Counts."""
        calls["look"] += 1
        return "seen"

    def node(state):
        result = lg.ToolNode([look]).invoke(asking_for(lg, "look"))
        crash_once()
        return {"log": [result["messages"][0].content]}

    graph = lg.durable(chain(lg, Counter(), ("node", node)), reads=["look"])
    assert await turn(lambda ctx: graph.invoke({"log": []})) == {"log": ["seen"]}
    assert calls == {"look": 1}


@pytest.mark.parametrize(
    ("ours", "theirs", "merged", "expected"),
    [
        pytest.param("a b", "x y", "0 a x b y", "0 x y", id="both sides write"),
        pytest.param("a", "x y", "0 a y", "0 a", id="x is a losing outcome"),
        pytest.param("prune", "x y", "x prune y", "0 x y", id="the prune keeps what they continue"),
        pytest.param("a prune", "x y", "x prune y", "0 a", id="the prune drops what they continue"),
        pytest.param("delete", "x y", "x y", "", id="one side deletes"),
        pytest.param("a", "prune x", "a x", "", id="only a losing outcome prunes"),
    ],
)
async def test_a_thread_is_readable_after_a_partition(lg, turn, ours, theirs, merged, expected, monkeypatch):
    """One replica plays both sides, and then gets the log that their merge leaves. Its cache is that of `theirs`."""
    history = require("actonce.integrations.langgraph.history")
    graph = lg.durable(chain(lg, Counter(), ("node", lambda state: None)))
    name = "langgraph/" + history.digest(b"chat").hex()
    segments = {}

    async def play(words):
        for word in words.split():

            def body(ctx, word=word):
                if word in ("prune", "delete"):
                    graph.checkpointer.prune(["chat"], strategy="delete" if word == "delete" else "keep_latest")
                else:
                    graph.invoke({"log": [word]})
                log = list(ctx.conversation.list(name))
                assert ctx.conversation.counter(f"{name}/checksum").value == sum(map(history.checksum, log))
                segments[word] = log[-1] if log else None

            await turn(body)

    async def set_log(words):
        def body(ctx):
            ctx.conversation.list(name).clear()
            ctx.conversation.counter(f"{name}/checksum").clear()
            for word in words.split():
                ctx.conversation.list(name).append(segments[word])
                ctx.conversation.counter(f"{name}/checksum").add(history.checksum(segments[word]))

        await turn(body)

    def read(ctx):
        states = list(graph.get_state_history({}))
        return states[0].values["log"] if states else []

    await play(f"0 {ours}")
    await set_log("0")
    await play(theirs)
    await turn(read)
    await set_log(merged)
    assert await turn(read) == expected.split()
    await play("y")
    monkeypatch.setattr(history, "_cache", history._Cache())
    assert await turn(read) == [*expected.split(), "y"]
