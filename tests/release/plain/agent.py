"""An agent with the defaults of 0.9.0, whose tasks get into the states that only those defaults have allowed.

Each call to the outside world adds a line to the file `trace`. A service that `fails` does so only while the data is
made, when `KIT_WHEN` is "then".
"""

import asyncio
import os
import time
from contextlib import suppress

import actonce
from actonce import Agent, CallableSink, EffectInDoubt, NonRetryable, SinkUnknown
from actonce.integrations.effects import effect

IS_THEN = os.environ["KIT_WHEN"] == "then"

agent = Agent("kit")


def call(what):
    with open("trace", "a") as file:
        file.write(f"{what}\n")
    return what


def fails(error, what):
    call(what)
    if IS_THEN:
        raise error("no answer")
    return what


def time_out(what):
    return fails(TimeoutError, what)


def lose_answer(what):
    return fails(SinkUnknown, what)


def refuse_connection(what):
    if IS_THEN:
        raise ConnectionRefusedError
    return call(what)


agent.sink("desk", CallableSink(lambda body, key: call(f"post {key}")))
agent.sink("mail", CallableSink(lambda body, key: lose_answer(f"mail {key}")))


@agent.task("caught-timeout")
async def caught_timeout(ctx, _):
    try:
        outcome = await ctx.effect("charge", time_out, f"charge {ctx.task}")
    except TimeoutError:
        outcome = await ctx.effect("tell", call, f"tell {ctx.task}")
    await ctx.wait_for("go")
    return outcome


@agent.task("uncaught-timeout", retries=0)
async def uncaught_timeout(ctx, _):
    return await ctx.effect("charge", time_out, f"charge {ctx.task}")


@agent.task("caught-doubt")
async def caught_doubt(ctx, _):
    try:
        outcome = await ctx.effect("charge", lose_answer, f"charge {ctx.task}")
    except EffectInDoubt:
        outcome = await ctx.effect("tell", call, f"tell {ctx.task}")
    await ctx.wait_for("go")
    return outcome


@agent.task("doubt-in-step")
async def doubt_in_step(ctx, _):
    async def charge():
        with suppress(EffectInDoubt):
            return await ctx.effect("charge", lose_answer, f"charge {ctx.task}")
        return "unknown"

    outcome = await ctx.step("try", charge)
    await ctx.wait_for("go")
    return outcome


@effect
async def pay(task):
    return lose_answer(f"pay {task}")


@agent.task("barred")
async def barred(ctx, _):
    """A catch-all takes the doubt, as that of a framework does. So the second payment is barred."""

    async def try_to_pay():
        try:
            return await pay(ctx.task)
        except Exception as error:
            return type(error).__name__

    first = await ctx.step("first", try_to_pay)
    await ctx.wait_for("go")
    return [first, await ctx.step("second", try_to_pay)]


@agent.task("barred-to-the-end", retries=0)
async def barred_to_the_end(ctx, _):
    try:
        return await (ctx.step("try", pay, ctx.task) if ctx.task.endswith("/step") else pay(ctx.task))
    except Exception:
        await ctx.wait_for("go")
        return await pay(ctx.task)


@agent.task("retry-loop")
async def retry_loop(ctx, _):
    for _ in range(2):
        with suppress(Exception):
            outcome = await pay(ctx.task)
            break
    else:
        outcome = "unknown"
    await ctx.wait_for("go")
    return outcome


@agent.task("skipped-post")
async def skipped_post(ctx, _):
    receipt = await ctx.post("mail", "hello")
    await ctx.effect("note", call, f"note {ctx.task} {receipt}")
    await ctx.wait_for("go")
    return receipt


@agent.task("clock")
async def clock(ctx, _):
    await ctx.post("desk", f"It is {time.time()}")
    await ctx.wait_for("go")
    await ctx.post("desk", "Done")
    return "done"


@agent.task("repaired", retries=0)
async def repaired(ctx, service):
    """It has a bug after its charge."""
    with suppress(OSError):
        await ctx.effect("charge", globals()[service], f"charge {ctx.task}")
    if IS_THEN:
        raise NonRetryable("a bug")
    return "done"


@agent.task("changed", on_changed="fail")
async def changed(ctx, _):
    price = await ctx.step("price", call, f"price {ctx.task}")
    await ctx.effect("charge", call, f"charge {ctx.task}")
    await ctx.post("desk", price)
    await ctx.wait_for("go")
    await ctx.effect("ship", call, f"ship {ctx.task}")
    await ctx.wait_for("arrived")
    return "done"


@effect
async def book(what) -> str:
    return call(f"book {actonce.current_context().task} {what}")


@agent.task("marked")
async def marked(ctx, _):
    booking = await book("hotel")
    await ctx.wait_for("go")
    return booking


@agent.task("tool")
async def tool(ctx, _):
    """The task's key names a framework. Its tool has made one of two bookings when the replica is killed."""
    from tests.integrations.alike import frameworks

    async def travel() -> str:
        hotel = await book("hotel")
        if IS_THEN:
            call(f"held {ctx.task}")
            await asyncio.Event().wait()
        return f"{hotel}, {await book('flight')}"

    def script(answers):
        return frameworks.Reply(answers[0]) if answers else frameworks.Reply(calls=[("travel", {})])

    return await getattr(frameworks, ctx.task.partition("/")[2])(script, [travel])("Book my trip.")
