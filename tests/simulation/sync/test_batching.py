"""Concurrent runs share updates, a lone run is never held, and held entries keep their place before a view."""

import asyncio

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, run

from actonce.engine.wiring import Parts
from actonce.sim.world import SimRunner
from actonce.storage import batching
from actonce.storage.batching import HOLD_S_MAX
from actonce.tasks.replication.barrier import ReplicationBarrier

STEPS = 5
FAR_S = 0.2


def stepping_agent(world, feed):
    agent = new_agent("kevin")

    async def think():
        await anyio.sleep(world.rng.uniform(0.0, 0.002))

    @agent.task("turn")
    async def turn(ctx, payload):
        for _ in range(STEPS):
            await ctx.step("think", think)

    return agent


def hasty_agent(world, feed):
    agent = new_agent("kevin")

    async def think():
        return None

    @agent.task("turn")
    async def turn(ctx, payload):
        for _ in range(STEPS):
            await ctx.step("think", think)

    return agent


async def formed(names="abc", make_agent=stepping_agent):
    team = Lab(make_agent, names)
    await team.meet()
    assert await team.whole()
    await asyncio.sleep(1)
    return team


async def run_turns(count, make_agent=stepping_agent, every_s=0.0):
    """The number of updates that the turns took, and their duration."""
    team = await formed(make_agent=make_agent)
    updates = []
    for engine in team.live():
        engine.ledger.persisted.subscribe(updates.append)
    began = team.loop.time()
    ended = []
    for number in range(count):
        team.submit("a", "turn", None, str(number))
        team.engine("a").inbox.result(f"turn/{number}", lambda done: ended.append(team.loop.time()))
        if every_s:
            await asyncio.sleep(every_s)
    assert await team.until(lambda: len(ended) == count, 10)
    took = len(updates), ended[-1] - began
    assert await team.until(team.converged, 10)
    assert broken(team) == []
    return took


def never_hold(patch):
    patch.setattr(ReplicationBarrier, "awaits_flushed_entries", lambda self: False)
    never_expect(patch)


def never_expect(patch):
    patch.setattr(batching.Batch, "expect_entries", lambda self, runs: None)


def test_concurrent_runs_share_updates(monkeypatch):
    shared, _ = run(lambda: run_turns(24))
    never_hold(monkeypatch)
    separate, _ = run(lambda: run_turns(24))
    assert 2 * shared < separate


def test_released_runs_join_the_held_entries(monkeypatch):
    updates, took_s = run(lambda: run_turns(48, hasty_agent, every_s=0.001))
    never_expect(monkeypatch)
    updates_in_groups, took_in_groups_s = run(lambda: run_turns(48, hasty_agent, every_s=0.001))
    assert updates < updates_in_groups
    assert took_s < took_in_groups_s


def test_a_blocked_handler_loop_delays_an_update_by_the_hold_at_most(monkeypatch):
    monkeypatch.setattr(SimRunner, "after_handlers", lambda self, call: None)

    async def scenario():
        team = await formed()
        engine = team.engine("a")
        engine.barrier.released.emit(2)
        assert await hold_entry(team, engine)
        written = engine.ledger.next_clock
        await asyncio.sleep(HOLD_S_MAX)
        assert engine.ledger.document.next_clock >= written

    run(scenario)


def test_a_lone_run_is_never_held(monkeypatch):
    alone = run(lambda: run_turns(1))
    never_hold(monkeypatch)
    assert run(lambda: run_turns(1)) == alone


@pytest.mark.modes(guard="available")
def test_a_task_and_its_claim_by_the_submitter_are_one_update():
    async def scenario():
        team = await formed("a")
        ledger = team.engine("a").ledger
        claimed = []
        ledger.persisted.subscribe(lambda update: claimed.append(ledger.durable_clock))
        before = ledger.next_clock
        team.submit("a", "turn", None, "k")
        assert await team.until(lambda: bool(claimed), 1)
        assert claimed[0] == before + 2

    run(scenario)


async def waiting_for_distant_peers():
    """A replica with a run whose step is on its way to peers that are far away."""
    team = await formed()
    for pair in ("ab", "ac", "bc"):
        team.network.slow_s[frozenset(pair)] = FAR_S
    team.submit("a", "turn", None, "first")
    assert await team.until(lambda: any(engine.barrier.awaits_flushed_entries() for engine in team.live()), 5)
    return team, next(engine for engine in team.live() if engine.barrier.awaits_flushed_entries())


async def hold_entry(team, engine, payload=None):
    team.submit(engine.me.name, "turn", payload, "second")
    await asyncio.sleep(HOLD_S_MAX / 10)
    return engine.ledger.unflushed


def test_the_hold_is_bounded():
    async def scenario():
        team, engine = await waiting_for_distant_peers()
        assert await hold_entry(team, engine)
        await asyncio.sleep(HOLD_S_MAX)
        assert engine.barrier.awaits_flushed_entries()
        assert not engine.ledger.unflushed

    run(scenario)


def test_a_large_batch_is_not_held(monkeypatch):
    monkeypatch.setattr(batching, "BATCH_BYTES_MAX", 1000)

    async def scenario():
        team, engine = await waiting_for_distant_peers()
        held = await hold_entry(team, engine, "x" * 1000)
        assert engine.ledger.task("turn/second").task is not None
        assert all(len(data) < 1000 for _, data in held)

    run(scenario)


def test_a_replica_that_stops_flushes_held_entries():
    async def scenario():
        team, engine = await waiting_for_distant_peers()
        assert await hold_entry(team, engine)
        engine.stop()
        assert not engine.ledger.unflushed

    run(scenario)


@pytest.mark.parametrize("is_planted", [False, True], ids=["as it is", "without the flush"])
def test_held_entries_reach_the_disk_before_a_later_view(is_planted, monkeypatch):
    monkeypatch.setattr(batching, "HOLD_S_MAX", 10.0)
    if is_planted:
        monkeypatch.setattr(Parts, "_flush_before_view", lambda self, view: None)

    async def scenario():
        team, engine = await waiting_for_distant_peers()
        assert await hold_entry(team, engine)
        written = engine.ledger.next_clock
        durable = []
        engine.views.progressed.subscribe(lambda: durable.append(engine.ledger.durable_clock))
        engine.membership.died(min(engine.membership.others_in_play()), "the test says so")
        assert await team.until(lambda: bool(durable), 1)
        return durable[0] >= written

    assert run(scenario) is not is_planted
