"""While a commit is under way, nobody is told an ending that the commit can still change."""

import asyncio
from functools import partial

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.tasks.cancel_answers import state_after
from actonce.tasks.commands import TaskCommands

COMMIT_S = 0.08
CHILDREN = 8


async def with_slow_disks(agent, names="abc"):
    lab = Lab(agent, names)
    await lab.form()
    for node in lab.nodes.values():
        node.disk.sync_s = (COMMIT_S, COMMIT_S)
    return lab


async def endings_of(lab, tasks):
    assert await lab.quiet()
    return [state_after(lab.engine("a").ledger.task(task).done) for task in tasks]


async def parents_cancel_children_that_are_ending():
    """Return the answers of `ctx.cancel`, and the states in which the children have ended."""
    agent = new_agent("trips")
    cancelling = [asyncio.Event() for _ in range(CHILDREN)]

    @agent.task("book")
    async def book(ctx, number):
        await cancelling[number].wait()
        await asyncio.sleep(number * COMMIT_S)

    @agent.task("trip")
    async def trip(ctx, number):
        child = await ctx.spawn("book", number)
        await asyncio.sleep(1)
        cancelling[number].set()
        return [child.id, await ctx.cancel(child)]

    lab = await with_slow_disks(agent)
    trips = await asyncio.gather(*(lab.outcome("trip", number, str(number)) for number in range(CHILDREN)))
    return [answer for _, (_, answer) in trips], await endings_of(lab, [child for _, (child, _) in trips])


def test_a_handler_is_told_the_state_in_which_its_child_ends():
    answers, endings = run(parents_cancel_children_that_are_ending)
    assert answers == endings
    assert set(endings) == {"done", "cancelled"}


def answer_before_the_cancellation_is_stored(patch):
    """The answer waits for the clock at the time of the write. That is too early if the entry is only proposed."""
    write_cancellation = TaskCommands.write_cancellation

    def hasty(self, task):
        answer = write_cancellation(self, task)
        if self.ledger.task(task).done is not None:
            return answer
        clock = self.ledger.next_clock
        return lambda reply: self.inbox.when_kept(clock, partial(self.answers.answer, task, reply))

    patch.setattr(TaskCommands, "write_cancellation", hasty)


def test_an_answer_before_the_cancellation_is_stored_is_caught(bug_patch):
    answer_before_the_cancellation_is_stored(bug_patch)
    assert ("cancelled", "done") in zip(*run(parents_cancel_children_that_are_ending), strict=True)
