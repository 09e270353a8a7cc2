"""Every way to run an agent of the SDK, with a crash at each call."""

import asyncio

import pytest
from tests.integrations.crashes import CALLS, agent_of, approver, clock, crash_at_each_call, turn
from tests.marks import require

import actonce

pytestmark = pytest.mark.slow

HISTORY = "history"


@pytest.fixture
def sdk():
    agents = require("agents")
    agents.set_tracing_disabled(True)
    return agents


@pytest.fixture
def durable(sdk):
    return require("actonce.integrations.openai_agents")


@pytest.fixture
def scripted(sdk):
    """Builds an agent that calls each of its tools in turn, and then says its input's last word and their results."""
    testing = require("agents.testing")

    def build(name, *tools, **options):
        def respond(call):
            CALLS[name] += 1
            model.enqueue(testing.ModelStep.respond(respond))
            results = [item["output"] for item in call.input if "output" in item]
            if len(results) < len(tools):
                return [testing.function_call(tools[len(results)].name, "{}", call_id=f"call_{len(results)}")]
            return [testing.assistant_message(" ".join([call.input[0]["content"].split()[-1], *results]))]

        model = testing.ScriptedModel([testing.ModelStep.respond(respond)])
        return sdk.Agent(name=name, model=model, tools=list(tools), **options)

    return build


def search() -> str:
    CALLS["search"] += 1
    return "found"


def pay() -> str:
    CALLS["pay"] += 1
    return "paid"


@pytest.mark.parametrize("way", ["run", "run stream", "run_sync", "run_sync stream", "run_streamed stream"])
def test_each_way_to_run(way, sdk, durable, scripted):
    desk = scripted("desk", sdk.function_tool(search), sdk.function_tool(durable.effect(pay), needs_approval=True))
    method, _, stream = way.partition(" ")

    def start(ctx):
        options = {"session": durable.ConversationSession(), "approve": approver(ctx), "stream": bool(stream)}
        return getattr(durable, method)(starting_agent=desk, input=f"{clock()} go", reads=["search"], **options)

    async def run(ctx, _):
        return [(await start(ctx)).final_output]

    def run_sync(ctx, _):
        return [start(ctx).final_output]

    async def run_streamed(ctx, _):
        result = start(ctx)
        assert not result.is_complete
        seen = [getattr(event, "data", event) async for event in result.stream_events()]
        assert result.is_complete
        assert result.last_agent is desk
        return [result.final_output, [(type(one).__name__, getattr(one, "delta", None)) for one in seen]]

    (result, *rest), calls = crash_at_each_call(locals()[method], history=HISTORY)
    assert [result[0], *rest] == ["go found paid", "go found paid" if stream else "", ["approval:call_1"], 6]
    assert calls == {"desk": 3, "search": 1, "pay": 1}


@pytest.mark.parametrize("way", ["plain", "streamed", "own_loop", "durable_sync"])
def test_an_agent_in_a_tool_keeps_its_finished_calls(way, sdk, durable, scripted):
    expert = scripted("expert", sdk.function_tool(search))

    async def plain() -> str:
        return (await sdk.Runner.run(expert, "owls")).final_output

    async def streamed() -> str:
        seen = [
            getattr(event, "data", event) async for event in sdk.Runner.run_streamed(expert, "owls").stream_events()
        ]
        return "".join(one.text for one in seen if one.type == "response.output_text.done")

    def own_loop() -> str:
        return asyncio.run(plain())

    def durable_sync() -> str:
        return durable.run_sync(expert, "owls").final_output

    desk = scripted("desk", sdk.function_tool(locals()[way], failure_error_function=None))

    async def handler(ctx, _):
        return (
            await durable.run(desk, "go", reads=["durable_sync", "own_loop", "plain", "search", "streamed"])
        ).final_output

    outcome, calls = crash_at_each_call(handler, history=HISTORY)
    assert (outcome[0], calls) == ("go owls found", {"desk": 2, "expert": 2, "search": 1})


@pytest.mark.parametrize("through", ["context", "closure"])
def test_a_tool_that_runs_again_gets_nothing_stale_from_its_agent(through, sdk, durable, scripted):
    tickets = iter(["closed", "open"])

    @sdk.function_tool
    async def ask() -> str:
        notes = []

        async def context(wrapper: sdk.RunContextWrapper) -> str:
            wrapper.context.append("noted")
            return "ok"

        async def closure() -> str:
            notes.append("noted")
            return "ok"

        clerk = scripted("clerk", sdk.function_tool(locals()[through]))
        await sdk.Runner.run(clerk, "note", context=notes if through == "context" else None)
        return " ".join([*notes, (await sdk.Runner.run(scripted("expert"), next(tickets))).final_output])

    async def handler(ctx, _):
        return (await durable.run(scripted("desk", ask), "go", reads=["ask", "closure", "context"])).final_output

    outcome, calls, _ = turn(agent_of(handler), HISTORY, "during step tool ask")
    assert (outcome[0], calls["clerk"]) == ("go noted open", 2)


@pytest.mark.parametrize("way", ["plain", "durable", "parallel"])
def test_guardrails_keep_their_own_verdicts_when_the_time_differs(way, sdk, durable, scripted):
    checker = scripted("checker")
    run = durable.run if way == "durable" else sdk.Runner.run
    first, second = asyncio.Event(), asyncio.Event()
    orders = iter([(first, False), (first, True), (second, True), (second, False)])

    def guardrail(topic):
        async def check(wrapper, agent, input):
            begun, is_late = next(orders)
            if is_late:
                await begun.wait()
            begun.set()
            runs = [run(checker, f"{clock()} {topic}-{part}") for part in "ab"]
            results = await asyncio.gather(*runs) if way == "parallel" else [await one for one in runs]
            return sdk.GuardrailFunctionOutput([topic, *(one.final_output for one in results)], False)

        return sdk.input_guardrail(check)

    desk = scripted("desk", input_guardrails=[guardrail("law"), guardrail("tone")])

    async def handler(ctx, _):
        return sorted(one.output.output_info for one in (await durable.run(desk, "go")).input_guardrail_results)

    outcome, calls, _ = turn(agent_of(handler), HISTORY, "before return")
    assert outcome[0] == [["law", "law-a", "law-b"], ["tone", "tone-a", "tone-b"]]
    assert calls == {"desk": 1, "checker": 4}


def test_a_cancelled_stream_asks_for_no_approval(sdk, durable, scripted):
    async def handler(ctx, _):
        result = durable.run_streamed(
            scripted("desk", sdk.function_tool(pay, needs_approval=True)), "go", reads=["pay"]
        )
        async for event in result.stream_events():
            if event.type == "run_item_stream_event":
                result.cancel("after_turn")
        return result.is_complete

    outcome, calls, _ = turn(agent_of(handler), HISTORY)
    assert (outcome[0], calls) == (True, {"desk": 1})


def test_a_sync_handler_is_told_how_to_stream(durable, scripted):
    with pytest.raises(actonce.TaskFailed, match="run_streamed needs an async handler"):
        turn(agent_of(lambda ctx, _: durable.run_streamed(scripted("desk"), "go")), HISTORY)


def test_a_plain_runner_warns_unless_a_step_records_its_result(sdk, durable, scripted, caplog):
    async def ask(name):
        return (await sdk.Runner.run(scripted(name), "go")).final_output

    async def handler(ctx, _):
        return [await ask("bare"), await ask("bare"), await ctx.step("ask", ask, "enclosed")]

    turn(agent_of(handler), HISTORY)
    warned = [text.partition(",")[0] for text in caplog.messages if "records nothing" in text]
    assert warned == ["Runner.run of agent 'bare' records nothing"]


def test_a_changed_sdk_is_refused(durable, monkeypatch):
    monkeypatch.delattr("agents.run_internal.model_turn.get_response_with_retry")
    with pytest.raises(ImportError, match=r"get_response_with_retry is gone: .* pip install 'openai-agents=="):
        durable.check_sdk()
