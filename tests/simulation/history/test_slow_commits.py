"""While a commit is under way, nobody is told an ending that the commit can still change."""

import asyncio
from functools import partial
from unittest.mock import AsyncMock

from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.history.bugs import answer_before_the_cancellation_is_stored

from actonce import CallableSink
from actonce.tasks.cancel_answers import state_after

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


def test_an_answer_before_the_cancellation_is_stored_is_caught(bug_patch):
    answer_before_the_cancellation_is_stored(bug_patch)
    assert ("cancelled", "done") in zip(*run(parents_cancel_children_that_are_ending), strict=True)


def test_an_outcome_that_waits_to_be_proposed_does_not_outrun_its_cancellation():
    """A replica proposes one edit of a text at a time, so these outcomes queue for longer than a cancellation takes."""
    agent = new_agent("trips")
    ending = asyncio.Event()
    tasks = [f"book/{number}" for number in range(20)]

    @agent.task("book")
    async def book(ctx, _):
        await ending.wait()
        ctx.memory.text("bookings").append(f"{ctx.task} ")

    async def scenario():
        lab = await with_slow_disks(agent)
        for task in tasks:
            lab.put("book", key=task.removeprefix("book/"))
        await asyncio.sleep(1)
        ending.set()
        await asyncio.sleep(0.01)
        answers = {}
        for task in tasks:
            lab.engine("b").cancelling.cancel(task, partial(answers.__setitem__, task))
        endings = await endings_of(lab, tasks)
        await lab.sure(lambda: len(answers) == len(tasks))
        assert [answers[task] for task in tasks] == endings
        booked = lab.engine("a").memory.texts.read("bookings").text.split()
        assert sorted(booked) == sorted(task for task in tasks if answers[task] == "done")

    run(scenario)


def test_an_ending_is_not_told_before_it_is_on_disk():
    """The only voter proposes nothing. If a crash loses its outcome, the task runs again, and may end otherwise."""
    agent = new_agent("trips")
    attempts = []

    @agent.task("book", retries=0)
    async def book(ctx, _):
        attempts.append(ctx.task)
        if len(attempts) == 1:
            await asyncio.sleep(1)
            raise ValueError("no room")

    async def scenario():
        lab = await with_slow_disks(agent, "a")
        lab.put("book")
        await lab.sure(lambda: lab.engine("a").ledger.task("book/k").done)
        answers = []
        lab.engine("a").cancelling.cancel("book/k", answers.append)
        await asyncio.sleep(COMMIT_S / 2)
        disk = lab.nodes["a"].disk
        del disk.rows[disk.synced :]  # the power fails
        lab.restart("a")
        assert (answers, await endings_of(lab, ["book/k"])) == ([], ["done"])

    run(scenario)


async def a_message_is_cancelled_as_a_turn_gets_it(get, delay_s):
    """Return the answer of a replica that does not run the conversation, and the state in which the message ends."""
    agent = new_agent("trips")
    agent.sink("room", CallableSink(AsyncMock(return_value="sent")))
    getting = asyncio.Event()

    @agent.task("say", conversation=lambda _: "ada")
    async def say(ctx, _):
        await ctx.post("room", "Where?")
        await getting.wait()
        await get(ctx)
        await asyncio.sleep(2)

    lab = await with_slow_disks(agent)
    lab.submit("a", "say", "Book a room", "first")
    await asyncio.sleep(1.5)
    lab.submit("a", "say", "In Rome", "second")
    await asyncio.sleep(1)
    getting.set()
    await asyncio.sleep(delay_s)
    answers = []
    other = min(set("abc") - {lab.state("say/first").claim.author})
    lab.engine(other).cancelling.cancel("say/second", answers.append)
    [ending] = await endings_of(lab, ["say/second"])
    await lab.sure(lambda: answers)
    return answers[0], ending


def test_a_message_whose_consumption_is_proposed_is_not_called_cancelled():
    assert run(a_message_is_cancelled_as_a_turn_gets_it, lambda ctx: ctx.next_message(), 0.15) == ("done", "done")


def test_a_cancellation_that_crosses_the_taking_of_its_message_cancels_the_turn():
    ended = run(a_message_is_cancelled_as_a_turn_gets_it, lambda ctx: ctx.take_messages(), 0.01)
    assert ended == ("cancelled", "merged")
