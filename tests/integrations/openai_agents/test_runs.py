"""The adapter on one replica. Most handlers run twice, so that the second attempt is a replay."""

import asyncio
import contextlib
import json
import runpy
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS, blocks
from tests.integrations.local import outcome, running
from tests.integrations.model_server import WAIT_S, call_tools, place_in_turn, report_async, say
from tests.integrations.openai_agents.responses_server import ResponsesServer
from tests.marks import require

import actonce
from actonce.features.quotas.pool import Pool

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

EXAMPLE = Path(actonce.__file__).parents[1] / "examples" / "integrations" / "openai_agents_support.py"


@pytest.fixture
def sdk():
    agents = require("agents")
    agents.set_tracing_disabled(True)
    return agents


@pytest.fixture
def durable(sdk):
    return require("actonce.integrations.openai_agents")


@pytest.fixture
async def server(sdk, monkeypatch):
    """Agents without a model of their own use this server through the Responses API."""
    with ResponsesServer(lambda request: say("Done.")) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        async with require("openai").AsyncOpenAI() as server.client:
            monkeypatch.setattr("agents.models._openai_shared._default_openai_client", server.client)
            yield server


def calling(*tools):
    """A script: call these tools at once, then say what they returned."""

    def script(request):
        return call_tools(*tools) if place_in_turn(request) == 1 else say(results(request))

    return script


def results(request):
    return "|".join(str(one["content"]) for one in request["messages"] if one["role"] == "tool")


async def replayed(work, folder, **terms):
    """The value of `work(ctx)`, which must be equal in a first attempt and in its replay."""
    agent = new_agent("tests")
    values = []

    @agent.task("work", retries=1)
    async def handler(ctx, payload):
        values.append(await work(ctx))
        if ctx.attempt == 1:
            raise RuntimeError("replay it")

    async with running(agent, folder) as replica:
        await outcome(replica, "work", **terms)
    first, second = values
    assert first == second
    return first


async def once(work, folder, agent=None, **terms):
    agent = agent or new_agent("tests")

    @agent.task("work", retries=0)
    async def handler(ctx, payload):
        return await work(ctx)

    async with running(agent, folder) as replica:
        return await outcome(replica, "work", **terms)


def model_of(sdk, server, api):
    return (sdk.OpenAIChatCompletionsModel if api == "chat" else sdk.OpenAIResponsesModel)("scripted", server.client)


each_kind_of_call = pytest.mark.parametrize(
    ("api", "stream"), [("chat", False), ("chat", True), ("responses", False), ("responses", True)]
)


@dataclass
class Seat:
    row: int


@dataclass
class Booking:
    seat: Seat | None = None
    notes: list = field(default_factory=list)
    lock: object = field(default_factory=object)


@each_kind_of_call
async def test_a_replay_equals_the_run_and_calls_nothing(api, stream, sdk, durable, server, tmp_path):
    calls = []
    both = asyncio.Barrier(2)

    @sdk.function_tool
    async def roll() -> dict:
        calls.append("roll")
        number = len(calls)
        await both.wait()
        return {"z": number, "a": 2**70}

    @sdk.function_tool
    def fail() -> str:
        calls.append("fail")
        raise ValueError("no")

    server.script = calling(("roll", {}), ("roll", {}), ("fail", {}))
    clerk = sdk.Agent(name="clerk", model=model_of(sdk, server, api), tools=[roll, fail])
    clerk.model_settings = sdk.ModelSettings(include_usage=True)

    async def work(ctx):
        with ctx.may_differ():
            result = await durable.run(clerk, f"attempt {ctx.attempt}", reads=["fail", "roll"], stream=stream)
        assert result.last_agent is clerk
        return result.final_output, result.to_input_list()[1:], result.context_wrapper.usage.total_tokens

    text, _, tokens = await replayed(work, tmp_path)
    assert text.count(f"'a': {2**70}}}|") == 2
    assert tokens == 200
    assert Counter(calls) == {"roll": 2, "fail": 1}
    assert len(server.calls) == 2


async def test_results_and_changes_of_the_context_keep_their_types(sdk, durable, server, tmp_path):
    class Opaque:
        def __str__(self):
            return "opaque"

    @sdk.function_tool
    async def book(wrapper: sdk.RunContextWrapper[Booking]) -> Seat:
        await noted.wait()
        wrapper.context.seat = Seat(row=7)
        wrapper.context.notes.append("booked")
        return Seat(row=7)

    @sdk.function_tool
    async def note(wrapper: sdk.RunContextWrapper[Booking]):
        wrapper.context.notes.append("noted")
        noted.set()
        return Opaque()

    noted = asyncio.Event()
    server.script = calling(("book", {}), ("note", {}))

    async def work(ctx):
        booking = Booking()
        result = await durable.run(
            sdk.Agent(name="clerk", tools=[book, note]), "Go", reads=["book", "note"], context=booking
        )
        outputs = [item.output for item in result.new_items if item.type == "tool_call_output_item"]
        return outputs, booking.seat, booking.notes, result.final_output

    expected = ([Seat(row=7), "opaque"], Seat(row=7), ["noted", "booked"], "Seat(row=7)|opaque")
    assert await replayed(work, tmp_path) == expected


@pytest.mark.parametrize("written", ["'Undefined'", "Undefined"])
async def test_a_field_of_an_undefined_type_spoils_no_other_of_the_context(sdk, durable, server, tmp_path, written):
    names = {"Booking": Booking, "__name__": __name__}
    exec(f"class Trip(Booking):\n    client: {written} = None", names)

    @sdk.function_tool
    async def book(wrapper: sdk.RunContextWrapper):
        wrapper.context.seat = Seat(row=7)

    server.script = calling(("book", {}))

    async def work(ctx):
        trip = names["Trip"]()
        await durable.run(sdk.Agent(name="clerk", tools=[book]), "Go", reads=["book"], context=trip)
        return trip.seat

    assert await replayed(work, tmp_path) == Seat(row=7)


async def test_parallel_runs_get_their_own_answers_in_any_order(sdk, durable, server, tmp_path):
    server.script = lambda request: say(f"{request['messages'][-1]['content']} {len(server.calls)}")
    clerk = sdk.Agent(name="clerk")

    async def work(ctx):
        topics = ["owl", "owl", "heron"] if ctx.attempt == 1 else ["heron", "owl", "owl"]
        runs = await asyncio.gather(*(durable.run(clerk, topic) for topic in topics))
        return sorted((topic, result.final_output) for topic, result in zip(topics, runs, strict=True))

    assert all(answer.startswith(topic) for topic, answer in await replayed(work, tmp_path))
    assert len(server.calls) == 3


@pytest.mark.parametrize("apart_by", ["context", "instructions"])
async def test_parallel_runs_with_equal_input_do_not_swap_their_answers(apart_by, sdk, durable, server, tmp_path):
    server.script = lambda request: say(request["instructions"])
    clerk = sdk.Agent(name="clerk", instructions=lambda wrapper, agent: wrapper.context["user"])

    async def greet(ctx, user):
        if apart_by == "context":
            return await durable.run(clerk, "Hello", context={"user": user, "time": ctx.attempt})
        return await durable.run(clerk.clone(instructions=user), "Hello")

    async def work(ctx):
        users = ["ada", "bob", "cy"] if ctx.attempt == 1 else ["cy", "ada", "bob"]
        runs = await asyncio.gather(*(greet(ctx, user) for user in users))
        return {user: result.final_output for user, result in zip(users, runs, strict=True)}

    assert await replayed(work, tmp_path) == {"ada": "ada", "bob": "bob", "cy": "cy"}
    assert len(server.calls) == 3


@pytest.mark.parametrize("how", ["as_tool", "unrecorded", "recorded"])
async def test_agents_in_tools_and_guardrails_are_replayed(how, sdk, durable, server, tmp_path):
    calls = []

    @sdk.function_tool
    def count() -> int:
        calls.append("count")
        return 3

    async def ask(input: str) -> str:
        return (await sdk.Runner.run(expert, input)).final_output

    @sdk.input_guardrail
    async def check(wrapper, agent, input):
        verdict = await sdk.Runner.run(sdk.Agent(name="guard", instructions="guard"), input)
        return sdk.GuardrailFunctionOutput(output_info=verdict.final_output, tripwire_triggered=False)

    scripts = {
        "guard": lambda request: say("fine"),
        "expert": calling(("count", {})),
        "desk": calling(("ask", {"input": "owls"}), ("ask", {"input": "herons"})),
    }
    server.script = lambda request: scripts[request["instructions"]](request)
    expert = sdk.Agent(name="expert", instructions="expert", tools=[count])
    tool = expert.as_tool("ask", "Ask.") if how == "as_tool" else sdk.function_tool(ask)
    tool = durable.unrecorded(tool) if how == "unrecorded" else tool
    desk = sdk.Agent(name="desk", instructions="desk", tools=[tool], input_guardrails=[check])

    async def work(ctx):
        result = await durable.run(desk, "Go", reads=["ask", "count"])
        return result.final_output, result.input_guardrail_results[0].output.output_info

    assert await replayed(work, tmp_path) == ("3|3", "fine")
    assert (len(server.calls), len(calls)) == (7, 2)


@pytest.mark.parametrize("stream", [False, True])
async def test_approvals_inside_an_agent_tool(stream, sdk, durable, server, tmp_path):
    paid = []

    @sdk.function_tool(needs_approval=True)
    @durable.effect
    async def pay(euros: int) -> str:
        paid.append(euros)
        return "paid"

    scripts = {
        "cashier": calling(*[("pay", {"euros": euros}) for euros in (1, 2, 3, 4)]),
        "desk": calling(("cashier", {"input": "Pay"})),
    }
    server.script = lambda request: scripts[request["instructions"]](request)
    cashier = sdk.Agent(name="cashier", instructions="cashier", tools=[pay])
    desk = sdk.Agent(name="desk", instructions="desk", tools=[cashier.as_tool("cashier", "Pays.")])

    async def approve(request):
        euros = json.loads(request.arguments)["euros"]
        return (
            await durable.wait_for_approval(request, timeout=0.01)
            if euros == 4
            else {1: True, 2: "Too much", 3: 1}[euros]
        )

    async def work(ctx):
        return (await durable.run(desk, "Go", approve=approve, stream=stream)).final_output

    answers = set((await replayed(work, tmp_path)).split("|"))
    assert answers > {"paid", "Too much", "Nobody approved this call in time."}
    assert paid == [1]
    assert len(server.calls) == 4


async def test_mcp_tools_are_recorded_and_can_be_effects(sdk, durable, server, tmp_path):
    types = require("mcp.types")
    keys = []

    class Files(require("agents.mcp").MCPServer):
        name = "files"
        connect = cleanup = list_prompts = get_prompt = None

        async def list_tools(self, run_context=None, agent=None):
            return [types.Tool(name=name, input_schema={"type": "object"}) for name in ("read", "write")]

        async def call_tool(self, tool_name, arguments, meta=None):
            keys.append(actonce.idempotency_key() if tool_name == "write" else "")
            return types.CallToolResult(content=[types.TextContent(type="text", text=f"did {tool_name}")])

    server.script = calling(("read", {}), ("write", {}))

    async def work(ctx):
        clerk = sdk.Agent(name="clerk", mcp_servers=[Files()])
        return (await durable.run(clerk, "Go", reads=["read"], effects=["write"])).final_output

    text = await replayed(work, tmp_path, key="k")
    assert "did read" in text
    assert "did write" in text
    assert sorted(key.partition(":")[0] for key in keys) == ["", "tests/work/k/write"]


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("fault", ["too large", "refusal", "wrapped", "doubt"])
async def test_control_errors_pass_the_sdk_and_its_failure_function(fault, stream, sdk, durable, server, tmp_path):
    @sdk.function_tool(failure_error_function=lambda wrapper, error: "Try again.")
    async def act() -> str:
        if fault == "refusal":
            raise actonce.NonRetryable("never")
        if fault == "wrapped":
            raise RuntimeError("my own") from actonce.StepsChanged("changed")
        if fault == "doubt":  # as in the replay of a task that an earlier release has stored
            raise actonce.EffectInDoubt("it may have happened", "work/k/send#0")
        return "x" * 33 * 2**20

    scripts = {"expert": calling(("act", {})), "desk": calling(("ask", {"input": "Act"}))}
    server.script = lambda request: scripts[request["instructions"]](request)
    expert = sdk.Agent(name="expert", instructions="expert", tools=[act])
    desk = sdk.Agent(name="desk", instructions="desk", tools=[expert.as_tool("ask", "Ask.")])

    async def work(ctx):
        try:
            await durable.run(desk, "Go", reads=["act"], stream=stream)
        except actonce.ActonceError as error:
            return type(error).__name__

    names = {
        "too large": "PayloadTooLarge",
        "refusal": "NonRetryable",
        "wrapped": "StepsChanged",
        "doubt": "EffectInDoubt",
    }
    assert await once(work, tmp_path) == names[fault]
    assert len(server.calls) == 2


@each_kind_of_call
@pytest.mark.parametrize("retried_by", ["client", "runner"])
async def test_every_request_is_charged(retried_by, api, stream, sdk, durable, server, tmp_path, monkeypatch):
    charges = []
    finish = Pool.finish

    def record(pool, reserved, used, **options):
        charges.append(dict(zip((one.unit for one in pool.spec.resources), used, strict=True)))
        finish(pool, reserved, used, **options)

    monkeypatch.setattr(Pool, "finish", record)
    clerk = sdk.Agent(name="clerk", model=model_of(sdk, server, api))
    if retried_by == "runner":
        server.client.max_retries = 0
        clerk.model_settings.retry = sdk.ModelRetrySettings(max_retries=2, policy=lambda context: True)
    server.refuse_next(2, status=500)
    agent = new_agent("tests")
    agent.quota("llm", 100, "1m", tokens=50_000)

    async def work(ctx):
        return (await durable.run(clerk, "Go", quota="llm", stream=stream)).final_output

    assert await once(work, tmp_path, agent) == "Done."
    assert len(server.calls) == 3
    assert charges == [{"requests": 1, "tokens": tokens} for tokens in (0, 0, 100)]


async def test_a_call_that_timed_out_and_was_retried_is_not_repeated(sdk, durable, server, tmp_path):
    server.hold("model 1")
    retry = sdk.ModelRetrySettings(max_retries=20, policy=lambda context: True, backoff={"initial_delay": 0.01})
    clerk = sdk.Agent(name="clerk", model_settings=sdk.ModelSettings(timeout=0.5, retry=retry))

    async def work(ctx):
        return (await durable.run(clerk, "Go")).final_output, len(server.calls)

    text, requests = await replayed(work, tmp_path)
    assert text == "Done."
    assert requests > 1


async def test_a_key_in_the_url_of_a_tools_error_is_not_stored(sdk, durable, server, tmp_path):
    @sdk.function_tool(failure_error_function=lambda wrapper, error: str(error))
    async def forecast() -> str:
        raise ConnectionError("https://example.org/forecast?api_key=made-up-key-0123456789")

    server.script = calling(("forecast", {}))

    async def work(ctx):
        return (await durable.run(sdk.Agent(name="clerk", tools=[forecast]), "Go", reads=["forecast"])).final_output

    assert await once(work, tmp_path) == "https://example.org/forecast?api_key=***"


async def test_a_failed_model_call_is_made_again_by_the_next_attempt(sdk, durable, server, tmp_path):
    server.refuse_next(1, status=400)
    agent = new_agent("tests")

    @agent.task("work", retries=1)
    def work(ctx, payload):
        return durable.run_sync(sdk.Agent(name="clerk"), "Go", stream=True).final_output, ctx.attempt

    async with running(agent, tmp_path) as replica:
        assert await outcome(replica, "work") == ["Done.", 2]


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("during", ["model 1", "slow"])
async def test_a_cancelled_task_stops_its_run(during, stream, sdk, durable, server, tmp_path):
    @sdk.function_tool
    async def slow() -> str:
        await report_async("slow")
        return "late"

    server.script = calling(("slow", {}))
    hold = server.hold(during)
    ended = asyncio.get_running_loop().create_future()
    agent = new_agent("tests")
    agent.quota("llm", 100, "1m")

    @agent.task("work")
    async def work(ctx, payload):
        try:
            await durable.run(sdk.Agent(name="clerk", tools=[slow]), "Go", reads=["slow"], stream=stream, quota="llm")
        finally:
            ended.set_result(sys.exc_info()[0])

    async with running(agent, tmp_path) as replica:
        handle = await replica.submit("work", None)
        await asyncio.to_thread(hold.wait)
        await handle.cancel()
        assert await asyncio.wait_for(ended, WAIT_S) is asyncio.CancelledError
        hold.release()
    assert "model 2" not in server.counts()


async def test_an_unrecorded_tool_waits_through_a_restart(sdk, durable, server, tmp_path):
    @durable.unrecorded
    @sdk.function_tool
    async def ask_user(wrapper: sdk.RunContextWrapper) -> str:
        wrapper.context.emit("asked")
        return await wrapper.context.wait_for("answer")

    server.script = calling(("ask_user", {}))
    agent = new_agent("tests")

    @agent.task("work", retries=0)
    async def work(ctx, payload):
        return (await durable.run(sdk.Agent(name="clerk", tools=[ask_user]), "Go", context=ctx)).final_output

    async with running(agent, tmp_path) as replica:
        handle = await replica.submit("work", None)
        async with contextlib.aclosing(handle.stream()) as events:
            assert await anext(events) == "asked"
    async with actonce.Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0") as replica:
        await replica.handle(handle.id).signal("answer", "Blue")
        assert await replica.handle(handle.id).result(WAIT_S) == "Blue"
    assert len(server.calls) == 2


async def test_a_long_answer_in_one_chunk_is_streamed(sdk, durable, server, tmp_path):
    answer = "\N{TEACUP WITHOUT HANDLE}" * 100_000
    server.script = lambda request: say(answer)
    agent = new_agent("tests")

    @agent.task("work", retries=0)
    async def work(ctx, payload):
        await durable.run(sdk.Agent(name="clerk"), "Go", stream=True)

    async with running(agent, tmp_path) as replica:
        handle = await replica.submit("work", None)
        first, *deltas = [event async for event in handle.stream()]
    assert first == {"type": "agent", "name": "clerk"}
    assert "".join(event["text"] for event in deltas) == answer


async def test_the_session(durable, tmp_path):
    session = durable.ConversationSession(session_settings={"limit": 2})
    items = [{"role": "user", "content": text} for text in "abc"]

    async def work(ctx):
        await session.add_items(items)
        assert await session.get_items() == items[1:]
        assert await session.get_items(5) == items
        assert await session.get_items(0) == []
        assert await durable.ConversationSession("other").get_items() == []
        assert await session.pop_item() == items[2]
        await session.clear_session()
        return await session.pop_item(), session.session_id

    assert await once(work, tmp_path, conversation="ada") == [None, "ada/history"]


@pytest.mark.parametrize("misuse", ["session", "shell", "effect", "quota", "conversation"])
async def test_what_cannot_be_durable_is_refused(misuse, sdk, durable, server, tmp_path):
    @sdk.function_tool
    @durable.effect
    def pay() -> str:
        raise AssertionError("it must not be called")

    @sdk.function_tool
    async def ask() -> str:
        return (await sdk.Runner.run(sdk.Agent(name="cashier", tools=[pay]), "Pay")).final_output

    server.script = lambda request: call_tools((request["tools"][0]["name"], {}))
    tools = [sdk.LocalShellTool(executor=print)] if misuse == "shell" else [ask]
    with contextlib.closing(sdk.SQLiteSession("ada")) as foreign:
        options, advice = {
            "session": ({"session": foreign}, r"pass session=ConversationSession\(\)"),
            "shell": ({}, "LocalShellTool, whose calls cannot be recorded"),
            "effect": ({}, "mark 'ask' with @unrecorded"),
            "quota": ({"quota": "llm"}, "has no quota 'llm'"),
            "conversation": ({"session": durable.ConversationSession()}, "belongs to no conversation"),
        }[misuse]
        with pytest.raises(actonce.TaskFailed, match=advice):
            await once(
                lambda ctx: durable.run(sdk.Agent(name="desk", tools=tools), "Go", reads=["ask"], **options), tmp_path
            )


async def test_outside_a_task_it_works_or_says_why_not(sdk, durable, server):
    @sdk.function_tool(needs_approval=True)
    @durable.effect
    def pay() -> str:
        return "paid"

    server.script = calling(("pay", {}))
    clerk = sdk.Agent(name="clerk", tools=[pay])
    result = await durable.run(clerk, "Go", quota="llm", stream=True, approve=lambda request: True)
    assert result.final_output == "paid"
    assert (await durable.run(clerk, "Go", approve=None)).interruptions
    with pytest.raises(actonce.ConfigError, match="only a task can wait"):
        await durable.run(clerk, "Go")
    with pytest.raises(actonce.ConfigError, match="no task runs here"):
        await durable.run(clerk, "Go", session=durable.ConversationSession())


def test_a_missing_extra_names_the_install_command():
    code = "import sys; sys.modules['agents'] = None; import actonce.integrations.openai_agents"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=WAIT_S)
    assert "pip install '.[openai-agents]'" in done.stderr


async def test_the_guide(server, tmp_path, capsys):
    server.script = calling(("send_mail", {"to": "Bob", "text": "Late"}))
    file = tmp_path / "bot.py"
    file.write_text(blocks(DOCS / "howto" / "openai-agents.md")[0][1])
    async with running(runpy.run_path(str(file))["agent"], tmp_path) as replica:
        assert await outcome(replica, "reply", {"chat": "ada", "text": "Tell Bob"}) == "sent"
    assert capsys.readouterr().out == "to Bob: Late\n"


async def test_the_example_refunds_after_a_restart_and_an_approval(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    replies = [call_tools(("transfer_to_billing", {})), call_tools(("refund", {"number": 7})), say("It is refunded.")]
    server.script = lambda request: replies[place_in_turn(request) - 1]
    agent = runpy.run_path(str(EXAMPLE))["agent"]
    async with running(agent, tmp_path) as replica:
        handle = await replica.submit("chat", {"user": "ada", "text": "Refund order 7."})
        async with contextlib.aclosing(handle.stream()) as events:
            request = await anext(event async for event in events if event["type"] == "approval")
    async with actonce.Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0") as replica:
        handle = replica.handle(handle.id)
        await handle.signal(request["signal"], True)
        assert await handle.result(WAIT_S) == "It is refunded."
    assert len((tmp_path / "refunds.txt").read_text().splitlines()) == 1
    assert len(server.calls) == 3
