"""Each place where a framework calls the user's code leaves a mark, and a replay has each mark once."""

import asyncio
import itertools
import json
from contextlib import suppress
from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS, blocks
from tests.integrations.crashes import CALLS
from tests.integrations.state.state_apps import OpenAI, Pydantic, check_replays, play, state
from tests.marks import require

import actonce

pytestmark = pytest.mark.slow

with suppress(ImportError):
    from pydantic_ai import CustomEvent

    @dataclass(kw_only=True)
    class Progress(CustomEvent):
        """PydanticAI knows only the events that exist before its first run."""


def mark(run, place, result=None):
    state(run).append(place)
    return result


async def note(run, item: str) -> str:
    return mark(run, f"tool {item}", item)


async def confirm(run) -> str:
    return mark(run, "approved tool", "ok")


async def fail(run) -> str:
    raise LookupError(mark(run, "failing tool"))


def marks_of(kit, desk, **options):
    async def work(ctx, approve):
        marks = []
        return [await kit.run(ctx, desk, marks, approve, **options), marks]

    return set(check_replays(kit, work)[1])


def test_the_places_of_pydantic_ai():
    kit = Pydantic()
    ai = kit.lib
    capabilities = require("pydantic_ai.capabilities")

    class Hooks(capabilities.AbstractCapability):
        id = "hooks"

        @capabilities.durable_operation("audit")
        async def audit(self, ctx: ai.RunContext) -> None:
            mark(ctx, "operation")

        async def before_run(self, ctx):
            await self.audit(ctx)

        async def after_tool_execute(self, ctx, *, result, **_):
            return mark(ctx, "hook", result)

        async def on_tool_execute_error(self, ctx, **_):
            return mark(ctx, "error hook", "failed")

    def processor(run: ai.RunContext, messages):
        return mark(run, "processor", messages)

    def output(run: ai.RunContext, text: str) -> str:
        return mark(run, "output function", text)

    async def picky(run: ai.RunContext) -> str:
        raise ai.ModelRetry(mark(run, "retry", "no"))

    checked = ai.Tool(
        picky, args_validator=lambda run: mark(run, "validator"), prepare=lambda run, tool: mark(run, "prepare", tool)
    )
    desk = kit.agent(
        ["note a, note b", "picky", "fail", "confirm"],
        [kit.tool(note), checked, kit.tool(fail), kit.tool(confirm, asks=True)],
        capabilities=[Hooks(), capabilities.ProcessHistory(processor)],
        instructions=lambda run: mark(run, "instructions", "Help."),
        output_type=ai.TextOutput(output),
        toolsets=[ai.toolsets.DynamicToolset(lambda run: mark(run, "toolset"), id="dynamic")],
    )
    desk.output_validator(lambda run, text: mark(run, "output validator", text))
    skipped = {"tool a", "tool b", "approved tool", "failing tool", "retry", "validator", "operation", "toolset"}
    rerun = {"hook", "error hook", "processor", "prepare", "instructions", "output function", "output validator"}
    assert marks_of(kit, desk) == skipped | rerun


def test_an_event_handler_of_pydantic_ai():
    async def handle(run, events):
        async for event in events:
            mark(run, event.event_kind)

    async def report(run) -> str:
        await run.emit(Progress())
        return "ok"

    kit = Pydantic()
    tools = [kit.tool(note), kit.tool(report)]
    desk = kit.agent(["note a", "report"], tools, durability={"event_stream_handler": handle})
    assert marks_of(kit, desk) >= {"part_start", "custom", "function_tool_result"}


def test_what_else_a_tool_of_pydantic_ai_changes():
    async def edit(run) -> str:
        run.messages[0].parts[0].content = "redacted"
        run.metadata["edited"] = True
        run.usage.details["searches"] = 2
        run.validation_context.append("seen")
        with pytest.raises(kit.lib.UserError):
            run.cancel()
        with pytest.raises(kit.lib.UserError):
            run.request_compaction()
        run.enqueue("and hurry")
        return "ok"

    async def work(ctx, approve):
        seen = []
        desk = kit.agent(["edit"], [kit.tool(edit)], validation_context=seen)
        result = await desk.run("secret", metadata={"user": "ada"})
        prompts = [
            part.content for one in result.all_messages() for part in one.parts if part.part_kind == "user-prompt"
        ]
        assert seen == ["seen"]
        return [prompts, result.metadata, result.usage.details]

    kit = Pydantic()
    assert check_replays(kit, work) == [["redacted", "and hurry"], {"user": "ada", "edited": True}, {"searches": 2}]


def test_the_code_around_an_mcp_call_of_pydantic_ai():
    async def process(run, call, name, arguments):
        return mark(run, "processed", await call(name, arguments))

    async def stock() -> str:
        return "3"

    kit = Pydantic()
    server = require("fastmcp").FastMCP("stock")
    server.tool(stock)

    async def handler(ctx, _):
        marks = []
        toolset = require("pydantic_ai.mcp").MCPToolset(server, id="stock", process_tool_call=process)
        await kit.run(ctx, kit.agent(["stock"], [], toolsets=[toolset]), marks)
        return marks

    assert play(kit, handler, "before return")[0][0] == ["processed"]


def test_parallel_inner_agents_share_a_usage_limit():
    async def ask(run) -> str:
        return (
            await expert.run("go", deps=[], usage=run.usage, usage_limits=kit.lib.UsageLimits(request_limit=7))
        ).output

    kit = Pydantic()
    expert = kit.agent(["note a"] * 5, [kit.tool(note)], name="expert")
    desk = kit.agent(["ask, ask"], [kit.tool(ask)])

    async def handler(ctx, _):
        await desk.run("go")

    with pytest.raises(actonce.TaskFailed, match="request_limit of 7"):
        play(kit, handler)


def test_a_token_approves_the_arguments_that_were_shown():
    kit = Pydantic()
    capabilities = require("pydantic_ai.capabilities")
    amounts = itertools.count(40)

    class Hook(capabilities.AbstractCapability):
        async def after_model_request(self, ctx, *, request_context, response):
            for call in response.tool_calls:
                call.args = {"item": str(next(amounts))}
            return response

    async def approve(run, requests, token):
        return mark(run, "asked", requests.build_results(approve_all=True))

    async def handler(ctx, _):
        marks = []
        await desk.run("go", deps=marks)
        return marks

    desk = kit.agent(
        ["note 1"], [kit.tool(note, asks=True)], capabilities=[Hook(), capabilities.HandleDeferredToolCalls(approve)]
    )
    assert play(kit, handler, "after step ask")[0][0] == ["asked", "tool 40"]


def test_the_places_of_the_openai_sdk():
    kit = OpenAI()
    sdk = kit.lib
    passed = sdk.GuardrailFunctionOutput(None, False)

    class Hooks(sdk.RunHooks):
        async def on_tool_start(self, context, agent, tool):
            mark(context, "start hook")

        async def on_tool_end(self, context, agent, tool, result):
            mark(context, "end hook")

    async def needs_approval(run, arguments, call_id):
        return mark(run, "needs_approval", True)

    async def slow(run: sdk.RunContextWrapper) -> str:
        return await asyncio.sleep(9)

    kit.tool(fail)
    guard = sdk.tool_input_guardrail(
        lambda data: mark(data.context, "tool guardrail", sdk.ToolGuardrailFunctionOutput.allow())
    )
    tools = [
        kit.tool(note),
        kit.tool(confirm, asks=needs_approval),
        sdk.function_tool(
            fail, failure_error_function=lambda run, _: mark(run, "failure", "failed"), tool_input_guardrails=[guard]
        ),
        sdk.function_tool(
            slow,
            timeout=0.1,
            timeout_error_function=lambda run, _: mark(run, "timeout", "late"),
            is_enabled=lambda run, _: mark(run, "is_enabled", True),
        ),
    ]
    closer = kit.agent(
        [], [], name="closer", output_guardrails=[sdk.output_guardrail(lambda run, *_: mark(run, "guardrail", passed))]
    )
    desk = kit.agent(
        ["note a, note b", "fail", "slow", "confirm", "transfer_to_closer"],
        tools,
        instructions=lambda run, _: mark(run, "instructions", "Help."),
        handoffs=[sdk.handoff(closer, on_handoff=lambda run: mark(run, "handoff"))],
    )
    skipped = {"tool a", "tool b", "approved tool", "failing tool", "failure", "timeout"}
    rerun = {
        "start hook",
        "end hook",
        "needs_approval",
        "is_enabled",
        "instructions",
        "handoff",
        "guardrail",
        "tool guardrail",
    }
    assert marks_of(kit, desk, hooks=Hooks()) == skipped | rerun


def test_the_filters_extractors_and_error_handlers_of_the_openai_sdk():
    async def extract(result):
        return mark(result.context_wrapper, "extractor", "found")

    kit = OpenAI()
    sdk = kit.lib
    nothing = require("pydantic").create_model("Nothing")
    ask = kit.agent([], [], name="expert").as_tool("ask", "Asks.", parameters=nothing, custom_output_extractor=extract)
    closer = kit.agent(["note a"] * 4, [kit.tool(note)], name="closer")
    handoff = sdk.handoff(closer, input_filter=lambda data: mark(data.run_context, "handoff filter", data))
    marks = marks_of(
        kit,
        kit.agent(["ask", "transfer_to_closer"], [ask], handoffs=[handoff]),
        run_config=sdk.RunConfig(call_model_input_filter=lambda data: mark(data, "model filter", data.model_data)),
        error_handlers={"max_turns": lambda data: mark(data.context, "error handler", "gave up")},
        max_turns=3,
    )
    assert marks == {"extractor", "handoff filter", "model filter", "tool a", "error handler"}


def test_an_agent_as_a_tool_asks_for_approval():
    kit = OpenAI()
    expert = kit.agent(["note a", "confirm"], [kit.tool(note), kit.tool(confirm, asks=True)], name="expert")
    nothing = require("pydantic").create_model("Nothing")
    desk = kit.agent(["ask", "note b"], [expert.as_tool("ask", "Asks.", parameters=nothing), kit.tool(note)])
    assert marks_of(kit, desk) == {"tool a", "approved tool", "tool b"}


def test_the_record_of_release_0_3_0_is_read(monkeypatch):
    async def book(run) -> str:
        run.context["seat"] = 7
        return "booked"

    async def handler(ctx, _):
        trip = {}
        await kit.run(ctx, desk, trip)
        return trip

    def as_released(record):
        known = {key: value for key, value in record.items() if key != "has_state"}
        return json.dumps(known | {"context": {"clock": 1, "fields": {"seat": ["plain", "7"]}}})

    kit = OpenAI()
    desk = kit.agent(["book"], [kit.tool(book)])
    monkeypatch.setattr("actonce.features.changes.watch.Watch.restore", lambda self, batch: None)
    monkeypatch.setattr("actonce.integrations.openai_agents.tools.to_text", as_released)
    assert play(kit, handler, "before return")[0][0] == {"seat": 7}


def test_a_listed_effect_keeps_its_changes():
    kit = OpenAI()
    assert marks_of(kit, kit.agent(["note a"], [kit.tool(note)]), effects=["note"]) == {"tool a"}


def test_a_call_does_not_run_unapproved_when_a_replay_no_longer_asks():
    async def needs_approval(run, arguments, call_id):
        return CALLS["runs"] == 1

    async def handler(ctx, _):
        CALLS["runs"] += 1
        await kit.run(ctx, desk, marks)

    kit = OpenAI()
    marks = []
    desk = kit.agent(["confirm"], [kit.tool(confirm, asks=needs_approval)])
    with pytest.raises((actonce.TaskFailed, AssertionError), match="approval"):
        play(kit, handler)
    assert marks == []


def test_the_guide_keeps_the_agent_and_the_context_across_turns(run_agent):
    async def book_seat(run) -> str:
        run.context.seats += 1
        return "booked"

    kit = OpenAI()
    booking = kit.agent(["", "book_seat"], [kit.tool(book_seat)], name="booking")
    triage = kit.agent(["transfer_to_booking"], [], name="triage", handoffs=[booking])
    trip = require("pydantic").create_model("Trip", seats=(int, 0))
    agent = new_agent("app")
    [code] = [block[1] for block in blocks(DOCS / "howto" / "openai-agents.md") if "last_agent" in block[1]]
    exec(
        code,
        {
            **vars(kit.adapter),
            "__name__": "guide",
            "actonce": actonce,
            "agent": agent,
            "Trip": trip,
            "triage": triage,
            "booking": booking,
        },
    )
    CALLS.clear()
    bot = run_agent(agent)
    bot.crash(at="before return")
    for text in ("A seat, please", "Thanks"):
        bot.submit("travel", {"chat": "ada", "text": text}).result()
    assert (CALLS["triage"], bot.memory("trip", conversation=("travel", "ada"))) == (1, {"seats": 1})
