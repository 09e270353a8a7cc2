"""The PydanticAI adapter on one replica, where a second attempt is the replay; and its conformance suite."""

import asyncio
import os
import runpy
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from datetime import timedelta
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS, blocks
from tests.integrations.local import outcome, running
from tests.integrations.model_server import NO_TELEMETRY, WAIT_S, ModelServer, call_tools, place_in_turn, say
from tests.marks import require
from tests.release.program import ROOT

import actonce
from actonce.features.quotas.pool import Pool

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


@pytest.fixture
def ai():
    return require("pydantic_ai")


@pytest.fixture
def adapter(ai):
    return require("actonce.integrations.pydantic_ai")


@pytest.fixture
def scripted(ai, adapter):
    """Builds an agent whose model calls each of its tools in turn, and then repeats the prompt and the last result."""
    asked = Counter()

    def build(*tools, capabilities=(), **options):
        async def respond(messages, info):
            parts = [part for message in messages for part in message.parts]
            start = max(index for index, part in enumerate(parts) if isinstance(part, ai.UserPromptPart))
            results = [str(part.content) for part in parts[start:] if isinstance(part, ai.ToolReturnPart)]
            asked[parts[start].content] += 1
            if len(results) < len(info.function_tools):
                return ai.ModelResponse([ai.ToolCallPart(info.function_tools[len(results)].name, {}, "call 0")])
            return ai.ModelResponse([ai.TextPart(" ".join([parts[start].content, *results[-1:]]))])

        model = require("pydantic_ai.models.function").FunctionModel(respond)
        return ai.Agent(
            model,
            tools=tools,
            capabilities=[
                *capabilities,
                adapter.ActonceDurability(reads=["connect", "delegate", "pay", "whose"], **options),
            ],
        )

    return SimpleNamespace(build=build, asked=asked)


def replayed(work):
    """An agent whose task "work" fails once after `work(ctx, payload)`, and then replays it."""
    agent = new_agent("app")

    @agent.task("work", retries=1)
    async def handler(ctx, payload):
        result = await work(ctx, payload)
        assert ctx.attempt == 2
        return result

    return agent


async def next_approval(stream):
    async with asyncio.timeout(WAIT_S):
        async for event in stream:
            if isinstance(event, dict) and event["type"] == "approval":
                return event["signal"]
    raise AssertionError("the task ended without asking")


def test_all_of_the_conformance_suite_passes(ai, tmp_path):
    report = tmp_path / "report.xml"
    suite = "tests/integrations/pydantic_ai/pydantic_ai_conformance.py"
    run = subprocess.run(
        [sys.executable, "-m", "pytest", suite, "-n0", "-q", f"--junitxml={report}", f"--basetemp={tmp_path / 'data'}"],
        cwd=ROOT,
        env=os.environ | NO_TELEMETRY | {"PYDANTIC_AI_REQUIRE_CONFORMANCE_EXTRAS": "1"},
        capture_output=True,
        text=True,
        timeout=280,
    )
    assert run.returncode == 0, run.stdout + run.stderr
    totals = ElementTree.parse(report).find("testsuite").attrib
    assert int(totals["tests"]) >= 14
    assert totals["skipped"] == "0"


def test_a_missing_extra_names_the_install_command():
    code = "import sys; sys.modules['pydantic_ai'] = None; import actonce.integrations.pydantic_ai"
    run = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=WAIT_S)
    assert "pip install '.[pydantic-ai]'" in run.stderr


@pytest.mark.parametrize("options", [{"history": 3}, {"history": ""}, {"quota": True}, {"approvals": "soon"}])
def test_a_bad_option_is_refused_at_once(adapter, options):
    with pytest.raises(actonce.ConfigError, match=next(iter(options))):
        adapter.ActonceDurability(**options)


async def test_outside_a_task_the_agent_runs_as_usual(ai, adapter):
    @adapter.effect
    def send() -> str:
        return "sent"

    durability = adapter.ActonceDurability(history=True, stream=True, quota="llm", approvals=True)
    result = await ai.Agent("test", tools=[send], capabilities=[durability]).run("hello")
    assert result.output == '{"send":"sent"}'


async def test_runs_in_branches_keep_their_answers_when_they_start_in_another_order(ai, scripted, tmp_path):
    @dataclass
    class Customer:
        name: str
        notes: list

    async def whose(run: ai.RunContext) -> str:
        run.deps.notes.append("asked")
        return run.deps.name

    assistant = scripted.build(whose)

    async def work(ctx, payload):
        notes = [ctx.attempt]
        inputs = [("account of", "ada"), ("account of", "bob"), ("orders of", "ada")]
        runs = {
            (prompt, name): asyncio.create_task(assistant.run(prompt, deps=Customer(name, notes)))
            for prompt, name in (inputs if ctx.attempt == 1 else reversed(inputs))
        }
        return [(await runs[one]).output for one in inputs]

    async with running(replayed(work), tmp_path) as replica:
        assert await outcome(replica, "work") == ["account of ada", "account of bob", "orders of ada"]
    assert scripted.asked == {"account of": 4, "orders of": 2}


async def test_runs_whose_deps_differ_only_in_a_list_of_an_object_do_not_swap_answers(ai, scripted, tmp_path):
    async def whose(run: ai.RunContext) -> str:
        return run.deps.names[0]

    assistant = scripted.build(whose)

    async def work(ctx, payload):
        runs = {
            name: asyncio.create_task(assistant.run("account of", deps=SimpleNamespace(names=[name], time=ctx.attempt)))
            for name in (["ada", "bob"] if ctx.attempt == 1 else ["bob", "ada"])
        }
        return [(await runs[name]).output for name in ("ada", "bob")]

    async with running(replayed(work), tmp_path) as replica:
        assert await outcome(replica, "work") == ["account of ada", "account of bob"]
    assert scripted.asked == {"account of": 4}


async def test_runs_of_the_handler_itself_are_replayed_by_position_with_their_ids(scripted, tmp_path):
    assistant = scripted.build()
    ids = []

    async def work(ctx, payload):
        with ctx.may_differ():
            results = [await assistant.run(f"{word} {ctx.attempt}") for word in ("one", "two")]
        ids.extend(result.run_id for result in results)
        return [result.output for result in results]

    async with running(replayed(work), tmp_path) as replica:
        assert await outcome(replica, "work") == ["one 1", "two 1"]
    assert ids[:2] == ids[2:]
    assert ids[0] != ids[1]


@pytest.mark.parametrize("durable", [True, False])
async def test_an_inner_agent_does_not_repeat_its_effect(ai, adapter, scripted, tmp_path, durable):
    sent = []

    @adapter.effect
    async def send() -> str:
        sent.append(actonce.idempotency_key())
        return "sent"

    inner = scripted.build(send)

    async def delegate() -> str:
        result = await inner.run("inner")
        assert actonce.current_context().attempt == 2
        return result.output

    outer = scripted.build(ai.Tool(delegate, durable=durable))

    async def work(ctx, payload):
        return (await outer.run("outer")).output

    async with running(replayed(work), tmp_path) as replica:
        assert await outcome(replica, "work") == "outer inner sent"
    assert len(sent) == 1
    assert scripted.asked == {"outer": 2, "inner": 2}


async def test_a_result_that_is_not_json_fails_the_task_without_a_retry(scripted, tmp_path):
    calls = []

    def connect():
        calls.append("connect")
        return object()

    assistant = scripted.build(connect)
    async with running(replayed(lambda ctx, payload: assistant.run("go")), tmp_path) as replica:
        with pytest.raises(actonce.TaskFailed, match="cannot be stored as JSON"):
            await outcome(replica, "work")
    assert calls == ["connect"]


async def test_the_history_follows_a_processor_and_ignores_failed_turns(ai, scripted, tmp_path):
    window = require("pydantic_ai.capabilities").ProcessHistory(lambda messages: messages[-3:])
    assistant = scripted.build(capabilities=[window], history=True)
    agent = new_agent("app")

    @agent.task("chat", retries=0)
    async def chat(ctx, text):
        await assistant.run(text)
        assert text != "fail"
        return [message["parts"][0]["content"] for message in ctx.conversation.list("messages")]

    async with running(agent, tmp_path) as replica:
        assert await outcome(replica, "chat", "a", conversation="ada") == ["a", "a"]
        assert await outcome(replica, "chat", "b", conversation="ada") == ["a", "a", "b", "b"]
        with pytest.raises(actonce.TaskFailed):
            await outcome(replica, "chat", "fail", conversation="ada")
        assert await outcome(replica, "chat", "c", conversation="ada") == ["b", "b", "c", "c"]
        assert await outcome(replica, "chat", "d", conversation="bob") == ["d", "d"]
        with pytest.raises(actonce.TaskFailed, match="belongs to no conversation"):
            await outcome(replica, "chat", "e")


async def test_a_history_is_refused_where_it_would_be_lost(scripted, tmp_path):
    assistant = scripted.build(history=True)
    agent = new_agent("app")

    @agent.task("chat", retries=0)
    async def chat(ctx, how):
        if how == "in a step":
            await ctx.step("all", assistant.run, "a")
        for result in await asyncio.gather(assistant.run("a"), assistant.run("b"), return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    async with running(agent, tmp_path) as replica:
        for how, why in [("in a step", "inside a step"), ("twice", "use the history 'messages' at once")]:
            with pytest.raises(actonce.TaskFailed, match=why):
                await outcome(replica, "chat", how, conversation="ada")


@pytest.mark.parametrize(
    ("answer", "output"),
    [(True, "go paid"), (False, "was denied"), ("too dear", "denied: too dear"), (None, "Nobody approved")],
)
async def test_only_true_approves(ai, scripted, tmp_path, answer, output):
    tool = ai.Tool(lambda: "paid", name="pay", requires_approval=True)
    assistant = scripted.build(tool, approvals=0.05 if answer is None else True)

    async def work(ctx, payload):
        return (await assistant.run("go")).output

    async with running(replayed(work), tmp_path) as replica:
        handle = await replica.submit("work", None)
        if answer is not None:
            await handle.signal(await next_approval(handle.stream()), answer)
        assert output in await handle.result(WAIT_S)
    assert scripted.asked == {"go": 2}


@pytest.mark.parametrize("is_answered", [True, False])
async def test_a_resume_token_is_handed_out_once(ai, adapter, scripted, tmp_path, is_answered):
    questions = asyncio.Queue()

    async def ask(run, requests, token):
        questions.put_nowait((token, requests.approvals[0].tool_call_id))

    timeout = None if is_answered else timedelta(milliseconds=50)
    handle_calls = require("pydantic_ai.capabilities").HandleDeferredToolCalls(ask, timeout=timeout)
    assistant = scripted.build(ai.Tool(lambda: "paid", name="pay", requires_approval=True), capabilities=[handle_calls])

    async def work(ctx, payload):
        return (await assistant.run("go")).output

    async with running(replayed(work), tmp_path) as replica:
        handle = await replica.submit("work", None, key="ada@example.org")
        token, call = await asyncio.wait_for(questions.get(), WAIT_S)
        if is_answered:
            task, signal = adapter.split_token(token)
            await replica.handle(task).signal(signal, {"approvals": {call: True}})
        assert ("go paid" if is_answered else "No decision") in await handle.result(WAIT_S)
    assert questions.empty()


async def test_a_pause_between_requests_survives_a_restart_and_keeps_the_providers_job(ai, adapter, tmp_path):
    requests = []

    class Background(require("pydantic_ai.models.function").FunctionModel):
        def continuation_delay(self, response):
            return 3600

        async def cancel_suspended_response(self, response):
            requests.append("cancel")

    async def respond(messages, info):
        requests.append("request")
        return ai.ModelResponse([ai.TextPart("working")], state="suspended", provider_response_id="job")

    assistant = ai.Agent(Background(respond), capabilities=[adapter.ActonceDurability()])
    agent = new_agent("app")

    @agent.task("work", retries=0)
    async def work(ctx, payload):
        await assistant.run("go")

    waits = []
    for _ in range(2):
        async with running(agent, tmp_path) as replica, asyncio.timeout(WAIT_S):  # leaving it unloads the handler
            await replica.submit("work", None, key="1")
            while not (found := (await replica.explain("work/1")).get("waiting_for")):
                pass
            waits += [(wait["type"], wait["until"]) for wait in found]
    assert waits == [("sleep", waits[0][1])] * 2
    assert requests == ["request"]


async def test_an_effect_may_ask_for_a_retry_and_return_an_image(ai, adapter, tmp_path):
    keys = []

    @adapter.effect
    def photograph(run: ai.RunContext) -> ai.BinaryContent:
        keys.append(actonce.idempotency_key())
        if not run.retry:
            raise ai.ModelRetry("too dark")
        return ai.BinaryContent(b"\x89PNG", media_type="image/png")

    assistant = ai.Agent("test", tools=[photograph], capabilities=[adapter.ActonceDurability()])

    async def work(ctx, payload):
        return (await assistant.run("go")).all_messages()[-2].parts[0].content.data

    async with running(replayed(work), tmp_path) as replica:
        assert await outcome(replica, "work") == b"\x89PNG"
    assert len(keys) == len(set(keys)) == 2


async def test_the_users_event_handler_sees_each_event_once(ai, adapter, tmp_path):
    seen = Counter()

    async def count(run, events):
        async for event in events:
            seen[event.event_kind] += 1

    tools = [ai.Tool(lambda: "ok", name=name) for name in ("first", "second")]
    durability = adapter.ActonceDurability(reads=["first", "second"], stream=True, event_stream_handler=count)
    assistant = ai.Agent("test", tools=tools, capabilities=[durability])

    async def work(ctx, payload):
        return (await assistant.run("go")).output

    async with running(replayed(work), tmp_path) as replica:
        await outcome(replica, "work")
    assert (seen["function_tool_call"], seen["function_tool_result"], seen["final_result"]) == (2, 2, 1)


@pytest.fixture
def server(ai, monkeypatch):
    require("openai")

    def script(request):
        calls = [("find_order", {"number": 7}), ("refund", {"number": 7})] if request.get("tools") else []
        place = place_in_turn(request)
        return call_tools(calls[place - 1]) if place <= len(calls) else say("All done.")

    with ModelServer(script) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        yield server


@pytest.mark.parametrize("stream", [False, True])
async def test_requests_and_the_sdks_retries_are_charged_once(ai, adapter, server, tmp_path, monkeypatch, stream):
    assistant = ai.Agent("openai-chat:scripted", capabilities=[adapter.ActonceDurability(quota="llm", stream=stream)])
    charges = []
    finish = Pool.finish

    def record(pool, reserved, used, **options):
        charges.append(dict(zip((one.unit for one in pool.spec.resources), used, strict=True)))
        finish(pool, reserved, used, **options)

    async def work(ctx, payload):
        return (await assistant.run("go")).output

    monkeypatch.setattr(Pool, "finish", record)
    agent = replayed(work)
    agent.quota("llm", 100, "1m", tokens=5000)
    server.refuse_next(2, status=500)
    async with running(agent, tmp_path) as replica:
        assert await outcome(replica, "work") == "All done."
    assert server.counts() == {"model 1": 3}
    assert [(charge["requests"], charge["tokens"]) for charge in charges] == [(1, 0), (1, 0), (1, 100)]


async def test_sync_handlers_use_the_model_on_one_event_loop(ai, adapter, tmp_path):
    loops = set()

    async def respond(messages, info):
        loops.add(asyncio.get_running_loop())
        return ai.ModelResponse([ai.TextPart("hello")])

    model = require("pydantic_ai.models.function").FunctionModel(respond)
    assistant = ai.Agent(model, capabilities=[adapter.ActonceDurability()])
    agent = new_agent("app")

    @agent.task("work")
    def work(ctx, payload):
        try:
            return assistant.run_sync("go").output
        finally:
            asyncio.get_event_loop().close()  # else a warning about it fails some later test

    async with running(agent, tmp_path) as replica:
        assert await asyncio.gather(*(outcome(replica, "work") for _ in range(3))) == ["hello"] * 3
    assert loops == {asyncio.get_running_loop()}


async def test_the_example_refunds_after_an_approval(server, tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MODEL", "scripted")
    agent = runpy.run_path(str(ROOT / "runtime/examples/integrations/pydantic_ai_support.py"))["agent"]
    async with running(agent, tmp_path) as replica:
        handle = await replica.submit("chat", {"chat": "ada", "text": "Refund order 7."})
        await handle.signal(await next_approval(handle.stream()), True)
        assert await handle.result(WAIT_S) == "All done."
    assert capsys.readouterr().out.count("refunding order 7") == 1


async def test_the_guides_example_answers(ai, tmp_path):
    _, code = blocks(DOCS / "howto/pydantic-ai.md")[0]
    (tmp_path / "bot.py").write_text(code)
    async with running(runpy.run_path(str(tmp_path / "bot.py"))["agent"], tmp_path) as replica:
        assert "9 to 5" in await outcome(replica, "reply", {"chat": "ada", "text": "When are you open?"})
