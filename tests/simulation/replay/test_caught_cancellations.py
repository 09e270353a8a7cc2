"""A step whose function catches its cancellation has an outcome, and a replay gets that outcome."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import FileSink, Step, StepTimeout
from actonce.testing import Harness

PARTIAL = "owls hunt"


class Interrupted(Exception):
    pass


async def write(ending="return"):
    """Write a word every two seconds. The handlers cancel this after three."""
    words = []
    try:
        for word in ("owls", "hunt", "at", "night"):
            words.append(word)
            await asyncio.sleep(2)
    except asyncio.CancelledError:
        if ending == "raise":
            raise Interrupted(" ".join(words)) from None
        if ending == "uncancel":
            asyncio.current_task().uncancel()
    return " ".join(words)


async def cancelled(work, stop):
    task = asyncio.create_task(work)
    await stop
    task.cancel()
    try:
        return await task
    except asyncio.CancelledError:
        return "nothing"
    except Interrupted as error:
        return str(error)


async def worker(ctx, ending):
    return await ctx.step("write", write, ending)


def alarm(ctx):
    return ctx.step("alarm", asyncio.sleep, 3)


async def as_a_task(ctx):
    return await cancelled(ctx.step("write", write), alarm(ctx))


async def as_a_task_that_uncancels(ctx):
    return await cancelled(ctx.step("write", write, "uncancel"), alarm(ctx))


async def with_a_key(ctx):
    return await cancelled(ctx.step(Step("write", key=1), write), alarm(ctx))


async def in_a_worker(ctx):
    return await cancelled(worker(ctx, "return"), alarm(ctx))


async def with_an_error(ctx):
    return await cancelled(worker(ctx, "raise"), alarm(ctx))


async def in_a_worker_that_goes_on(ctx):
    """Nothing records the handler's sleep, so the step must wait for the cancellation, or that would hit the worker."""

    async def work():
        text = await ctx.step("write", write)
        await asyncio.sleep(5)
        return text

    return await cancelled(work(), asyncio.sleep(3))


async def under_wait_for(ctx):
    return await asyncio.wait_for(ctx.step("write", write), 3)


async def under_a_timeout(ctx):
    async with asyncio.timeout(3) as limit:
        text = await ctx.step("write", write)
        await asyncio.sleep(5)
    return text if limit.expired() else "the limit has not expired"


def runs_of(draft):
    """Return what `draft` gives in a first run and in its replay, and how long the replay takes."""
    agent = new_agent("writer")
    agent.sink("blog", FileSink("unused.jsonl"))
    texts, durations_s = [], []

    @agent.task("draft", retries=0)
    async def handler(ctx, _):
        now = asyncio.get_running_loop().time
        began_s = now()
        texts.append(await draft(ctx))
        durations_s.append(now() - began_s)
        await ctx.sleep("1h")
        await ctx.post("blog", texts[-1])

    with Harness(agent) as bot:
        bot.submit("draft").result(within="2h")
        assert bot.posts() == texts[-1:]
    return texts, durations_s[-1]


@pytest.mark.parametrize(
    "draft",
    [
        as_a_task,
        as_a_task_that_uncancels,
        with_a_key,
        in_a_worker,
        with_an_error,
        in_a_worker_that_goes_on,
        under_wait_for,
        under_a_timeout,
    ],
)
def test_a_replay_gets_what_the_cancelled_function_gave(draft):
    texts, _ = runs_of(draft)
    assert texts == [PARTIAL, PARTIAL]


def test_a_cancellation_that_comes_before_the_step_has_found_its_record():
    runs = []

    async def draft(ctx):
        runs.append(ctx.attempt)
        return await cancelled(worker(ctx, "return"), asyncio.sleep(3 if len(runs) == 1 else 0))

    texts, _ = runs_of(draft)
    assert texts == [PARTIAL, PARTIAL]


def test_a_cancellation_still_ends_a_loop_of_finished_steps():
    async def draft(ctx):
        async def beat():
            while True:
                await ctx.step("beat", asyncio.sleep, 0.4)

        return await cancelled(beat(), alarm(ctx))

    texts, _ = runs_of(draft)
    assert texts == ["nothing", "nothing"]


def test_time_limits_inside_a_step_do_not_delay_its_replay():
    async def impatient():
        try:
            await asyncio.wait_for(asyncio.sleep(9), 2)
        except TimeoutError:
            async with asyncio.timeout(2):
                return await write()

    async def late(ctx):
        try:
            await ctx.step(Step("late", timeout=2), asyncio.sleep, 9)
        except StepTimeout:
            return await ctx.step("impatient", impatient)

    _, replay_s = runs_of(lambda ctx: asyncio.gather(late(ctx)))
    assert replay_s < 1


def test_a_step_that_has_run_again_is_not_held_for_its_earlier_cancellation():
    agent = new_agent("writer")
    durations_s = []

    @agent.task("draft")
    async def draft(ctx, _):
        now = asyncio.get_running_loop().time
        began_s = now()
        writing = asyncio.create_task(worker(ctx, "raise"))
        if ctx.attempt == 1:
            await asyncio.sleep(3)
            writing.cancel()
        text = await writing
        durations_s.append(now() - began_s)
        await ctx.sleep("1h")
        return text

    with Harness(agent) as bot:
        assert bot.submit("draft").result(within="2h") == "owls hunt at night"
    assert durations_s[-1] < 1
