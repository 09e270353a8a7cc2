"""The fault "disk" of `explore`, and its check that `ctx.cancel` returns the state in which its task ends."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.simulation.history.bugs import answer_before_the_cancellation_is_stored

from actonce.testing import explore


def trips(**options):
    """The children end one after another, while their parent cancels them all."""
    agent = new_agent("trips")

    @agent.task("book", **options)
    async def book(ctx, takes_s):
        await ctx.step("ask", asyncio.sleep, takes_s)

    @agent.task("trip")
    async def trip(ctx, rooms):
        children = [await ctx.spawn("book", 2.0 + 0.4 * room) for room in range(rooms)]
        await ctx.step("wait", asyncio.sleep, 1)
        return await asyncio.gather(*map(ctx.cancel, children))

    return agent


def book_rooms(bot):
    assert len(bot.submit("trip", 4, key="rome").result()) == 4


def test_disks_are_slow_from_the_start_and_from_each_cancellation():
    found = explore(trips(), book_rooms, faults=["disk"])
    assert found.trials[0] == "disk before spawn book"
    assert len(found.trials) == 1 + 4
    assert found.takeovers == 0


def test_a_sample_takes_slow_disks_last():
    def sampled(sample, faults):
        return explore(trips(), lambda bot: bot.submit("book", 0), faults=faults, sample=sample).trials

    assert sampled(1, ["disk", "rerun"]) == sampled(1, ["rerun"])
    assert len(explore(trips(), book_rooms, faults=["disk"], sample=2).trials) == 2


def test_a_false_answer_fails_a_scenario_that_asserts_nothing_of_it(bug_patch):
    answer_before_the_cancellation_is_stored(bug_patch)
    with pytest.raises(AssertionError, match=r'(?s)has a slow disk.*returned "cancelled" for book/.*ended as "done"'):
        explore(trips(), book_rooms, faults=["disk"])


def test_an_unguarded_child_may_outrun_its_cancellation():
    assert explore(trips(guard="available"), book_rooms, faults=["disk"]).trials


def test_a_cancelled_child_may_succeed_after_a_retry():
    def scenario(bot):
        bot.submit("trip", 1, key="rome")
        [child] = bot.tasks("book")
        if child.state == "cancelled":
            child.retry()
        assert child.result() is None

    assert explore(trips(), scenario, faults=["disk"]).trials
