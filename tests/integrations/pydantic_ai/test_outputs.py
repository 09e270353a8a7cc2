"""A finished output function is not called again, unless a replay needs what it does."""

import asyncio
import threading
from dataclasses import dataclass
from datetime import date

import pytest

pytest.importorskip("pydantic_ai")

import pydantic_ai as ai
from pydantic_ai.models.function import DeltaToolCall, FunctionModel
from tests.integrations.crashes import CALLS, agent_of

import actonce
from actonce.integrations.pydantic_ai import ActonceDurability, effect, outputs
from actonce.testing import Harness

pytestmark = pytest.mark.slow


@dataclass
class Ticket:
    number: int
    due: date


def assistant_of(output_type, arguments='{"subject": "lamp"}'):
    async def respond(messages, info):
        if not info.output_tools:
            return ai.ModelResponse([ai.TextPart("lamp")])
        return ai.ModelResponse([ai.ToolCallPart(info.output_tools[0].name, arguments, "call")])

    async def stream(messages, info):
        yield {0: DeltaToolCall(info.output_tools[0].name, arguments, tool_call_id="call")}

    model = FunctionModel(respond, stream_function=stream)
    return ai.Agent(model, output_type=output_type, capabilities=[ActonceDurability()])


def file_ticket(subject: str = ""):
    CALLS["ticket"] += 1
    return Ticket(CALLS["ticket"], date(2030, 1, 7))


def outcome_of(work, *, while_waiting=lambda: None):
    """The repr of what `work(ctx)` returns, in the first run and after a crash."""

    async def handler(ctx, _):
        text = repr(await work(ctx))
        await ctx.post("room", text)
        await ctx.wait_for("go")
        return text

    CALLS.clear()
    with Harness(agent_of(handler)) as bot:
        task = bot.submit("turn", conversation="ada")
        while_waiting()
        bot.crash()
        task.signal("go")
        return bot.posts(), task.result()


FIRST = repr(Ticket(1, date(2030, 1, 7)))


async def run(assistant, **options):
    return (await assistant.run("My lamp is broken", **options)).output


@effect
def file_as_effect(subject: str) -> Ticket:
    return file_ticket()


@pytest.mark.parametrize("output_type", [file_ticket, ai.TextOutput(file_ticket), file_as_effect])
def test_a_finished_output_function_is_not_called_again(output_type):
    assert outcome_of(lambda ctx: run(assistant_of(output_type))) == ([FIRST], FIRST)
    assert CALLS["ticket"] == 1


def test_neither_is_the_action_of_a_choice():
    choices = ai.Choices({"file": ai.Choice("File a ticket", value=file_ticket), "drop": "Do nothing"})
    assert outcome_of(lambda ctx: run(assistant_of(choices, '{"response": "file"}'))) == ([FIRST], FIRST)


def test_neither_is_that_of_a_streamed_run():
    async def work(ctx):
        async with assistant_of(file_ticket).run_stream("My lamp is broken") as result:
            return await result.get_output()

    assert outcome_of(work) == ([FIRST], FIRST)


def test_neither_is_that_of_a_sync_handler():
    def handler(ctx, _):
        ticket = asyncio.run(run(assistant_of(file_ticket)))
        ctx.post("room", "filed")
        return repr(ticket)

    CALLS.clear()
    with Harness(agent_of(handler)) as bot:
        bot.crash(at="after post room")
        assert bot.submit("turn").result() == FIRST


def test_its_retries_and_its_changes_to_deps_are_restored():
    def picky(run: ai.RunContext, subject: str) -> str:
        run.deps.append(file_ticket().number)
        if CALLS["ticket"] == 1:
            raise ai.ModelRetry("once more")
        return subject

    async def work(ctx):
        numbers = []
        return await run(assistant_of(picky), deps=numbers), numbers

    assert outcome_of(work)[1] == "('lamp', [1, 2])"
    assert CALLS["ticket"] == 2


@pytest.mark.parametrize("is_async", [False, True])
def test_one_that_makes_a_step_runs_again(is_async):
    async def awaiting(subject: str):
        CALLS["output"] += 1
        return await actonce.current_context().step("ticket", lambda: file_ticket().number)

    def blocking(subject: str):
        CALLS["output"] += 1
        context = actonce.current_context()
        return context.from_thread(context.step, "ticket", lambda: file_ticket().number)

    assert outcome_of(lambda ctx: run(assistant_of(awaiting if is_async else blocking)))[1] == "1"
    assert CALLS == {"output": 2, "ticket": 1}


def test_one_may_wait():
    async def confirm(subject: str):
        await actonce.current_context().sleep(0.01)
        return await actonce.current_context().step("ticket", lambda: file_ticket().number)

    async def handler(ctx, _):
        number = await run(assistant_of(confirm))
        await ctx.sleep("1d")
        return number

    CALLS.clear()
    with Harness(agent_of(handler)) as bot:
        assert bot.submit("turn").result(within="2d") == 1


@pytest.mark.parametrize("way", ["memory", "closure", "variable", "result"])
def test_one_whose_work_cannot_be_restored_runs_again(way):
    async def work(ctx):
        seen = []
        latest = None

        async def keep(subject: str):
            nonlocal latest
            if way == "memory":
                ctx.conversation["subject"] = subject
            elif way == "closure":
                seen.append(subject)
            elif way == "variable":
                latest = subject
            else:
                return {subject: (one for one in ()), "lock": threading.Lock()}
            return {}

        result = await run(assistant_of(keep))
        return ctx.conversation.get("subject") or latest or next(iter(seen or result))

    assert outcome_of(work)[1] == "'lamp'"


def test_a_task_of_an_earlier_release_goes_on(monkeypatch):
    def shout(text: str) -> str:
        return text.upper()

    monkeypatch.setattr(outputs, "_is_recorded", lambda run: False)
    assistant = assistant_of(ai.TextOutput(shout))
    assert outcome_of(lambda ctx: run(assistant), while_waiting=monkeypatch.undo) == (["'LAMP'"], "'LAMP'")
