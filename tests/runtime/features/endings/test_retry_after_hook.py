"""A retry does not know what a failure hook has undone, so an operator must accept the differences."""

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink, NonRetryable, WrongState
from actonce.core.settings import EAGER_ARCHIVE
from actonce.facade.bulk import BulkAction, Ref
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.testing import Harness


async def nothing(*_):
    pass


async def posts(ctx, failure):
    await ctx.post("travel", "cancel")


async def makes_an_effect(ctx, failure):
    await ctx.effect("cancel", nothing)


async def spawns(ctx, failure):
    await ctx.spawn("other", None)


async def waits(ctx, failure):
    await ctx.sleep("1h")


async def fails(ctx, failure):
    if ctx.attempt == 1:
        raise NonRetryable("a bug")
    await ctx.post("travel", "cancel")


async def only_notes(ctx, failure):
    ctx.memory["failed"] = await ctx.step("word", str, failure.cause)


def travel(hook, journey=nothing):
    agent = new_agent("travel")
    agent.sink("travel", CallableSink(lambda body, key: None))
    agent.task("other")(nothing)

    @agent.task("trip")
    async def trip(ctx, _):
        await ctx.post("travel", "hotel")
        if ctx.attempt == 1:
            raise NonRetryable("no flight")
        await journey(ctx)

    agent.on_failure("trip")(hook)
    return agent


@pytest.mark.parametrize(
    ("hook", "why"),
    [(posts, "acted"), (makes_an_effect, "acted"), (spawns, "acted"), (waits, "not finished")],
)
def test_a_retry_needs_the_differences_accepted(hook, why):
    with Harness(travel(hook)) as bot:
        task = bot.submit("trip", key=1)
        for options in ({}, {"unrelated": "travel"}):
            with pytest.raises(WrongState, match=f"has {why}.*`actonce dead retry trip/1 --accept-differences`"):
                task.retry(**options)
        task.retry(accept_differences=True)
        assert task.state == "done"


def test_a_hook_without_a_side_effect_does_not_matter():
    with Harness(travel(only_notes)) as bot:
        task = bot.submit("trip")
        task.retry()
        assert task.state == "done"


def test_a_failed_hook_that_is_retried_after_its_task_undoes_nothing():
    with Harness(travel(fails, lambda ctx: ctx.sleep("1h"))) as bot:
        bot.submit("trip").retry()
        bot.tasks("failure:trip")[0].retry()
        bot.skip("2h")
        assert ([task.state for task in bot.tasks()], bot.posts()) == (["done", "done"], ["hotel"])


def test_an_operator_can_make_again_what_the_hook_has_undone():
    with Harness(travel(posts)) as bot:
        bot.submit("trip", key=1).retry(accept_differences=True, repeat=["trip/1/#1"])
        assert bot.posts() == ["hotel", "cancel", "hotel"]


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(("accepts", "state"), [(False, "refused"), (True, "retried")])
def test_so_does_a_bulk_retry_after_the_hook_is_archived(accepts, state, dry_run):
    async def scenario():
        lab = Lab(lambda *_: travel(spawns), "a", settings=EAGER_ARCHIVE)
        engine = await lab.form()
        await lab.outcome("trip")
        for key in "123":  # enough entries for a compaction
            await lab.lapse(1)
            await lab.outcome("other", key=key)
        await lab.sure(lambda: not any(task.startswith("failure:") for task in engine.ledger.state.tasks))
        bulk = BulkAction(
            queries=Queries(engine),
            commands=Commands(engine),
            action="retry",
            dry_run=dry_run,
            skip_continued=False,
            accept_differences=accepts,
        )
        return bulk.apply(Ref(engine.ledger.task("trip/k").done.stamp, None, "", "trip/k"))["state"]

    assert run(scenario) == state
