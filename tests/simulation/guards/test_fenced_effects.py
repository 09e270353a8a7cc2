"""The lock of a fenced task does not pass on while the function of its `ctx.effect` may be running."""

import asyncio

import pytest
from tests.simulation.waits.waiting import Desk

from actonce import Effect
from actonce.lab.sim.cluster import simulate

CALL_S = 10.0
"""Far longer than the lease of an agent with quick sinks."""


async def start(options, call_s):
    calls = []

    async def charge():
        calls.append("begun")
        await asyncio.sleep(call_s)
        calls.append("ended")

    def declare(agent):
        @agent.task("pay", guard="fenced")
        async def pay(ctx, payload):
            calls.append("handler")
            await ctx.effect(Effect("charge", on_doubt="skip", **options), charge)
            await asyncio.sleep(CALL_S)

    desk = await Desk(declare, names="ab", guard="fenced").form()
    task = desk.put("pay")
    await desk.sure(lambda: "begun" in calls)
    return desk, desk.engine("a").ledger.task(task).claim.claimant[0], calls


@pytest.mark.parametrize("options", [{"timeout": CALL_S + 1}, {}], ids=["timeout", "default"])
def test_the_next_holder_starts_after_the_call_of_one_that_was_cut_off(options):
    async def scenario():
        desk, holder, calls = await start(options, CALL_S)
        desk.cut("a", "b")
        desk.cut("b", "a")
        desk.locks.unreachable.add(holder)
        await desk.sure(lambda: calls.count("handler") == 2, 80.0)
        assert calls == ["handler", "begun", "ended", "handler"]

    simulate(scenario)


def test_a_call_that_has_returned_delays_no_takeover():
    async def scenario():
        desk, holder, calls = await start({}, 0.1)
        await asyncio.sleep(2.0)
        desk.kill(holder)
        await desk.sure(lambda: calls.count("handler") == 2, 8.0)

    simulate(scenario)
