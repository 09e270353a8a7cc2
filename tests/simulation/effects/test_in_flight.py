"""Nobody gets a failure, or makes a fallback, while an action can still happen."""

import asyncio
from dataclasses import replace

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import Effect
from actonce.core.settings import LAN
from actonce.core.world import nothing
from actonce.testing import Harness


class Trips(Lab):
    """One replica, and a hotel that takes 2 s to book."""

    def __init__(self, slots=4, **options):
        self.seen = []
        self.effect = Effect("book", **options)
        super().__init__(self.agent, "a", replace(LAN, slots=slots))

    async def book(self):
        self.seen.append("asked")
        await asyncio.sleep(2)
        self.seen.append("booked")
        return "room 7"

    def agent(self, world, feed):
        agent = new_agent("trips")

        @agent.task("room")
        @agent.task("trip")
        async def trip(ctx, depth):
            if depth:
                return await ctx.gather(await ctx.spawn("room", depth - 1, cancel_with_parent=True))
            return await ctx.effect(self.effect, self.book)

        @agent.on_failure("trip")
        async def undo(ctx, failure):
            self.seen.append([(one.in_doubt, one.result) for one in failure.effects])
            await ctx.wait_for("confirmed")

        @agent.task("chat", conversation=lambda text: "ada")
        async def chat(ctx, text):
            if not text:
                await ctx.effect(self.effect, self.book)
            self.seen.append([one.result for failure in await ctx.failures() for one in failure.effects])

        @agent.task("other")
        async def other(ctx, _):
            self.seen.append("other")

        return agent

    async def cancel_midway(self, kind="trip", depth=0):
        await self.form()
        self.put(kind, depth)
        await self.sure(lambda: self.seen)
        self.engine("a").cancelling.cancel(f"{kind}/k", nothing)
        await asyncio.sleep(0.1)
        return self

    async def sees(self, *expected):
        await self.until(lambda: len(self.seen) >= len(expected), 10)
        assert self.seen == list(expected)


def test_a_hook_gets_the_outcome_and_so_does_its_replay():
    async def scenario():
        trips = await Trips().cancel_midway()
        await trips.sees("asked", "booked", [(False, "room 7")])
        await asyncio.sleep(0.2)
        trips.restart("a")
        await trips.sees("asked", "booked", [(False, "room 7")], [(False, "room 7")])

    run(scenario)


def test_a_hook_waits_for_a_grandchild():
    async def scenario():
        trips = await Trips().cancel_midway(depth=2)
        await trips.sees("asked", "booked", [])

    run(scenario)


def test_the_next_turn_gets_the_outcome():
    async def scenario():
        trips = await Trips().cancel_midway("chat")
        trips.put("chat", "and now?", key="next")
        await trips.sees("asked", "booked", ["room 7"])

    run(scenario)


def test_nobody_waits_for_an_action_that_may_be_skipped():
    async def scenario():
        trips = await Trips(on_doubt="skip").cancel_midway()
        await trips.sees("asked", [(True, None)])

    run(scenario)


def test_a_waiting_hook_holds_no_slot_and_needs_no_operator():
    async def scenario():
        trips = await Trips(slots=1, timeout=8).cancel_midway()
        trips.restart("a")
        await trips.sure(lambda: trips.engine("a").executor.running)
        trips.put("other")
        await trips.sees("asked", "other", "booked", [(True, None)])

    run(scenario)


def test_a_hook_that_a_retry_overtakes_undoes_nothing():
    async def scenario():
        trips = await Trips().cancel_midway()
        trips.engine("a").commands.retry("trip/k", nothing)
        assert await trips.done()
        assert trips.state("trip/k").done.ok
        assert trips.seen == ["asked", "booked"]

    run(scenario)


async def in_a_task_group(action):
    async with asyncio.TaskGroup() as group:
        task = group.create_task(action)
    return task.result()


async def in_an_anyio_group(action):
    async with anyio.create_task_group() as group:
        group.start_soon(lambda: action)
    return "first"


WRAPPERS = {
    "plain": lambda action: action,
    "task group": in_a_task_group,
    "anyio": in_an_anyio_group,
    "nested": lambda action: asyncio.wait_for(in_a_task_group(asyncio.wait_for(action, 50)), 60),
}


def charges_of(handler):
    """Run `handler(charge)`, and return its result and the providers that have charged."""
    charged = []

    async def charge(provider, takes_s):
        await asyncio.sleep(takes_s)
        charged.append(provider)
        return provider

    async def pay(ctx, _):
        return await handler(lambda *args: ctx.effect(args[0], charge, *args))

    agent = new_agent("shop")
    agent.task("pay")(pay)
    with Harness(agent, strict=True) as bot:
        return bot.submit("pay").result(within="2m"), charged


@pytest.mark.parametrize("has_fallback", [True, False])
@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_a_cancelled_payment_is_not_hidden(wrapper, has_fallback):
    async def handler(charge):
        first = asyncio.create_task(WRAPPERS[wrapper](charge("first", 5)))
        await asyncio.wait([first], timeout=2)
        if first.done():
            return first.result()
        first.cancel()
        return await charge("second", 0) if has_fallback else "unpaid"

    assert charges_of(handler) == ("first", ["first"])


def test_a_loser_that_has_happened_is_reported(caplog):
    async def handler(charge):
        slow = asyncio.create_task(charge("slow", 5))
        winner = await charge("fast", 1)
        slow.cancel()
        await charge("log", 0)
        return winner

    assert charges_of(handler) == ("fast", ["fast", "slow", "log"])
    assert "slow#0, which has happened all the same" in caplog.text
