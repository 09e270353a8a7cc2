"""A replay keeps the order between a call that its branch has given up and the outcomes of other branches."""

import asyncio
from contextlib import suppress

import anyio
import pytest
from tests.simulation.replay.deploying import release

from actonce.testing import Harness


async def wait_for(call, limit_s):
    with suppress(TimeoutError):
        await asyncio.wait_for(call, limit_s)


async def timeout(call, limit_s):
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            await call


async def move_on_after(call, limit_s):
    with anyio.move_on_after(limit_s):
        await call


async def wait_and_cancel(call, limit_s):
    task = asyncio.ensure_future(call)
    await asyncio.wait([task], timeout=limit_s)
    task.cancel()


async def sleep_and_cancel(call, limit_s):
    task = asyncio.ensure_future(call)
    await asyncio.sleep(limit_s)
    task.cancel()


def result_after_a_crash(handler):
    """Crash while the handler waits for the signal "go", and return the result of its replay."""
    with Harness(release(handler)) as bot:
        task = bot.submit("job")
        bot.skip("3m")
        bot.crash()
        task.signal("go")
        return task.result(within="1h")


@pytest.mark.parametrize("limit_s", [1, 30])
@pytest.mark.parametrize("is_step", [True, False], ids=["step", "wait"])
@pytest.mark.parametrize("give_up", [wait_for, timeout, move_on_after, wait_and_cancel, sleep_and_cancel])
def test_a_later_result_does_not_overtake_a_timeout(give_up, is_step, limit_s):
    async def job(ctx, _):
        ended = []

        async def impatient():
            await give_up(ctx.step("slow", asyncio.sleep, 100) if is_step else ctx.wait_for("never"), limit_s)
            ended.append("impatient")

        async def patient():
            await ctx.step("later", asyncio.sleep, 2 * limit_s)
            ended.append("patient")

        await asyncio.gather(impatient(), patient())
        await ctx.effect("tell", len, ended)
        await ctx.wait_for("go")
        return ended

    assert result_after_a_crash(job) == ["impatient", "patient"]


async def fail_late():
    await asyncio.sleep(20)
    raise ValueError("it has failed")


WINNERS = {
    "result": lambda ctx: ctx.step("quick", asyncio.sleep, 20),
    "error": lambda ctx: ctx.step("quick", fail_late),
    "sleep": lambda ctx: ctx.sleep(20),
}


@pytest.mark.parametrize("winner", WINNERS)
def test_the_outcome_that_has_caused_a_cancellation_does_not_wait_for_it(winner):
    async def job(ctx, _):
        loop = asyncio.get_running_loop()
        began = loop.time()
        slow = asyncio.ensure_future(ctx.step("slow", asyncio.sleep, 100))
        with suppress(ValueError):
            await WINNERS[winner](ctx)
        slow.cancel()
        await ctx.step("next", len, "")
        took_s = loop.time() - began
        await ctx.wait_for("go")
        return took_s

    assert result_after_a_crash(job) < 1
