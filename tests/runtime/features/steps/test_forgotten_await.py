"""A task fails if its handler goes on or returns without awaiting a call of `ctx`."""

import asyncio
import inspect
from contextlib import suppress

import pytest
from tests.simulation.replay.deploying import release

from actonce import NonRetryable, TaskFailed, current_context
from actonce.features.steps.coroutines import Coroutines
from actonce.testing import Harness

CALLS = {
    "post": lambda ctx: ctx.post("out", "hello"),
    "effect": lambda ctx: ctx.effect("mail", print),
    "step": lambda ctx: ctx.step("save", print),
    "spawn": lambda ctx: ctx.spawn("ship", 1),
    "signal": lambda ctx: ctx.signal("ship/1", "go"),
    "cancel": lambda ctx: ctx.cancel("ship/1"),
    "schedule": lambda ctx: ctx.schedule("daily", "ship", every="1d"),
    "sleep": lambda ctx: ctx.sleep("1h"),
    "wait_for": lambda ctx: ctx.wait_for("approval"),
    "uuid": lambda ctx: ctx.uuid(),
}


def outcome(job):
    with Harness(release(job)) as bot:
        return bot.submit("job").result(within="1d"), bot.posts()


@pytest.mark.parametrize("method", CALLS)
def test_a_forgotten_await_fails_the_task(method):
    async def job(ctx, payload):
        kept = CALLS[method](ctx)  # noqa: F841
        for _ in range(100):
            await ctx.now()

    with pytest.raises(TaskFailed, match=f"the handler has .* without awaiting .* `{method}`.*add `await`"):
        outcome(job)


async def drops_the_wait(ctx, payload):
    ctx.wait_for("approval")
    await ctx.post("out", "pay")


async def drops_a_sleep(ctx, payload):
    ctx.sleep("30d")
    await ctx.effect("charge", ctx.post, "out", "pay")


async def branches_on_the_wait(ctx, payload):
    if ctx.wait_for("approval"):
        await ctx.post("out", "pay")


async def branches_on_a_variable(ctx, payload):
    is_approved = ctx.wait_for("approval", timeout="2d")
    if not is_approved:
        return
    await ctx.post("out", "pay")


async def branches_on_a_step(ctx, payload):
    is_in_stock = ctx.step("stock", bool)
    if is_in_stock:
        await asyncio.gather(ctx.post("out", "pay"))


async def catches_the_error(ctx, payload):
    if ctx.wait_for("approval"):
        with suppress(Exception):
            await ctx.post("out", "pay")
        await ctx.post("out", "pay in another way")


def paid_by(job):
    with Harness(release(job)) as bot:
        task = bot.submit("job")
        with pytest.raises(TaskFailed, match="add `await`"):
            task.result(within="1d")
        return bot.posts()


@pytest.mark.parametrize(
    "job",
    [
        drops_the_wait,
        drops_a_sleep,
        branches_on_the_wait,
        branches_on_a_variable,
        branches_on_a_step,
        catches_the_error,
    ],
)
def test_the_handler_does_not_act_after_a_forgotten_await(job):
    assert paid_by(job) == []


@pytest.mark.parametrize(("use", "job"), [("dropped", drops_the_wait), ("tested", branches_on_a_variable)])
def test_without_the_proxy_it_pays(bug_patch, use, job):
    bug_patch.setattr(Coroutines, use, lambda *_: None)
    assert paid_by(job) == ["pay"]


async def leaves_a_task_behind(ctx, payload):
    asyncio.create_task(ctx.post("out", "hello"))  # noqa: RUF006
    return "sent"


def test_an_asyncio_task_that_has_not_begun_fails_the_task():
    with pytest.raises(TaskFailed, match="add `await`"):
        outcome(leaves_a_task_behind)


def eager_outcome(job):
    with Harness(release(job)) as bot:
        bot._replica.loop.set_task_factory(asyncio.eager_task_factory)
        return bot.submit("job").result(within="1d"), bot.posts()


def test_an_eager_task_that_is_left_behind_fails_the_task_too():
    with pytest.raises(TaskFailed, match="add `await`"):
        eager_outcome(leaves_a_task_behind)


async def awaits_its_task(ctx, payload):
    await asyncio.create_task(ctx.post("out", "hello"))


async def gathers(ctx, payload):
    await asyncio.gather(ctx.post("out", "hello"), ctx.uuid())


async def has_a_task_group(ctx, payload):
    async with asyncio.TaskGroup() as group:
        group.create_task(ctx.post("out", "hello"))


async def cancels_at_once(ctx, payload):
    await ctx.post("out", "hello")
    asyncio.create_task(ctx.wait_for("never")).cancel()


async def leaves_a_loser(ctx, payload):
    calls = [ctx.post("out", "hello"), ctx.wait_for("never")]
    await asyncio.wait(map(asyncio.create_task, calls), return_when=asyncio.FIRST_COMPLETED)


async def leaves_a_branch_that_waits(ctx, payload):
    async def listen():
        await ctx.wait_for("never")

    await ctx.post("out", "hello")
    asyncio.create_task(listen())  # noqa: RUF006


@pytest.mark.parametrize(
    "job", [awaits_its_task, gathers, has_a_task_group, cancels_at_once, leaves_a_loser, leaves_a_branch_that_waits]
)
def test_a_correct_program_succeeds_with_eager_tasks(job):
    assert eager_outcome(job) == (None, ["hello"])


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_without_the_check_the_post_is_lost(bug_patch):
    bug_patch.setattr(Coroutines, "check_awaited", lambda *_: None)
    with Harness(release(leaves_a_task_behind)) as bot:
        assert bot.submit("job").state == "done"


async def notify():
    current_context().post("out", "hello")


async def async_handler(ctx, payload):
    with suppress(NonRetryable):
        await ctx.step("notify", notify)


def sync_handler(ctx, payload):
    ctx.step("notify", notify)
    ctx.sleep("1h")


@pytest.mark.parametrize("job", [async_handler, sync_handler])
def test_a_step_that_forgets_one_fails_before_a_replay_could_skip_it(job):
    with pytest.raises(TaskFailed, match=r"step 'notify' has .* without awaiting"):
        outcome(job)


# Correct programs


async def awaits_later(ctx):
    post = ctx.post("out", 1)
    await ctx.now()
    await post


async def gathers(ctx):
    await asyncio.gather(*(ctx.step("one", str, number) for number in range(100)))


async def catches_the_first_error_of_a_gather(ctx):
    with suppress(ValueError):
        await asyncio.gather(ctx.step("fails", int, "x"), ctx.step("slow", asyncio.sleep, 60))


async def races_waits(ctx):
    await ctx.first(paid=ctx.wait_for("paid"), late=ctx.sleep("1h"))


async def leaves_the_loser_of_a_race(ctx):
    calls = [ctx.step("fast", str), ctx.step("slow", asyncio.sleep, 60)]
    await asyncio.wait(map(asyncio.create_task, calls), return_when=asyncio.FIRST_COMPLETED)


async def cancels_a_task_at_once(ctx):
    asyncio.create_task(ctx.sleep(5)).cancel()


async def closes_what_it_does_not_need(ctx):
    ctx.sleep(5).close()


async def times_out(ctx):
    with suppress(TimeoutError):
        await asyncio.wait_for(ctx.step("slow", asyncio.sleep, 60), 1)


async def awaits_an_optional_call(ctx):
    call = ctx.step("one", str) if ctx.attempt else None
    if call:
        await call
    await ctx.post("out", 1)


async def filters_its_calls(ctx):
    calls = [ctx.step("one", lambda: ctx.post("out", 1)), None, ctx.step("two", str)]
    await asyncio.gather(*filter(None, calls))
    await ctx.post("out", 2)


async def starts_an_optional_call_as_a_task(ctx):
    call = ctx.step("one", str)
    task = asyncio.create_task(call) if call else None
    await ctx.post("out", 1)
    await task


async def makes_the_wait_before_its_question(ctx):
    answer = ctx.wait_for("go", timeout="1h")
    await ctx.post("out", 1)
    await ctx.first(answer=answer, late=ctx.sleep("1m"))


async def is_passed_to_a_library(ctx):
    class Lazy:
        def __await__(self):
            return (yield from ctx.step("two", str).__await__())

    call = ctx.step("one", str)
    assert all(is_one(call) for is_one in (inspect.iscoroutine, asyncio.iscoroutine, inspect.isawaitable))
    await asyncio.shield(call)
    await Lazy()


async def emits(ctx):
    ctx.emit("hello")
    ctx.set_attributes(stage="done")


async def has_a_step_return_the_call(ctx):
    await ctx.step("notify", lambda: ctx.post("out", 1))


@pytest.mark.parametrize(
    "work",
    [
        awaits_later,
        gathers,
        catches_the_first_error_of_a_gather,
        races_waits,
        leaves_the_loser_of_a_race,
        cancels_a_task_at_once,
        closes_what_it_does_not_need,
        times_out,
        awaits_an_optional_call,
        filters_its_calls,
        starts_an_optional_call_as_a_task,
        makes_the_wait_before_its_question,
        is_passed_to_a_library,
        emits,
        has_a_step_return_the_call,
    ],
)
def test_a_correct_program_succeeds(work):
    async def job(ctx, payload):
        await work(ctx)
        return "done"

    assert outcome(job)[0] == "done"
