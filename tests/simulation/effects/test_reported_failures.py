"""A handler is told that an action has failed only if it has not happened, and that leaves no doubt."""

import asyncio
from contextlib import suppress

import pytest
from tests.runtime.harness import run
from tests.simulation.voters import Voters

from actonce import Effect, EffectFailed, SinkRefused


async def result_of(handler):
    mesh = await Voters(handler, "a").open()
    return await mesh.result(mesh.begin())


@pytest.mark.promise("No handler or model is told that a side effect failed while it may have happened")
def test_a_function_that_charged_before_it_was_refused_returns_the_charge():
    charges = []

    async def charge_and_mail():
        charges.append("ch_1")
        raise PermissionError("the mail was refused")

    async def find(key):
        return charges if "/job/0/" in key else None

    async def pay(ctx, mesh):
        return await ctx.effect(Effect("charge", lookup=find, timeout=1, refusals=PermissionError), charge_and_mail)

    assert run(result_of, pay) == charges == ["ch_1"]


def test_a_replay_does_not_repeat_the_refusal_of_an_action_that_was_sent_since():
    charges, charges_at_failures = [], []

    async def charge():
        if not charges_at_failures:
            raise SinkRefused("no funds", permanent=True)
        charges.append("ch_1")
        raise ConnectionResetError

    async def find(key):
        lookups.append(key)
        return charges if len(lookups) > 1 and "/job/0/" in key else None

    async def pay(ctx, mesh):
        async def try_twice():
            options = Effect("charge", key="order", lookup=find, timeout=1, lookup_lag=3)
            try:
                return await ctx.effect(options, charge)
            except EffectFailed:
                charges_at_failures.append(len(charges))
                return await ctx.effect(options, charge)

        return await ctx.step("tool", try_twice)

    lookups = []
    assert run(result_of, pay) == charges == ["ch_1"]
    assert charges_at_failures == [0]


def test_a_timer_that_fires_in_a_replay_does_not_hide_a_finished_action():
    charges = []
    limits_s = [0.5, 0]

    async def charge():
        await asyncio.sleep(1)
        charges.append("ch_1")
        return charges

    async def pay(ctx, mesh):
        with suppress(TimeoutError):
            async with asyncio.timeout(limits_s.pop(0) if limits_s else None):
                return await ctx.effect("charge", charge)
        return "not charged"

    assert run(result_of, pay) == charges == ["ch_1"]


def test_a_post_that_timed_out_before_it_left_needs_no_operator_after_a_takeover():
    async def greet(ctx, mesh):
        is_first = mesh.runs == ["a"]
        mesh.network.slow_peers_s["a"] = 0.1  # the intent takes longer than the timer
        with suppress(TimeoutError):
            return await asyncio.wait_for(ctx.post("out", "hello"), 0.05 if is_first else None)
        await asyncio.sleep(60)

    async def scenario():
        mesh = await Voters(greet).open()
        task = mesh.begin()
        await mesh.lapse(1)
        assert (mesh.runs, mesh.posts) == (["a"], [])
        mesh.kill("a")
        assert (await mesh.result(task, "b"), mesh.posts) == ("sent", ["hello"])

    run(scenario)
