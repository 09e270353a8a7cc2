"""A long queue makes no task dearer, and no turn of the engine long. These tests count calls, and measure no time."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.runtime.harness import turns as let_loop_turn

from actonce import LAN
from actonce.core.slices import SLICE_ITEMS, SLICE_S
from actonce.core.values.payloads import pack_payload
from actonce.guards.voting import Voting
from actonce.mesh import compaction
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.control_state import Target
from actonce.tasks.readiness import Readiness, Terms
from actonce_crdt import Cancel

SLOTS = 2
NO_TERMS = Terms()
LONG = 3 * SLICE_ITEMS


class Batch:
    """Replicas with few slots. A job sleeps for as many seconds as its payload says."""

    def __init__(self, names, guard="majority"):
        self.started = []
        agent = new_agent("batch", guard=guard)

        async def job(ctx, seconds):
            self.started.append(ctx.task)
            await ctx.step("work", asyncio.sleep, seconds)

        agent.task("job", timeout=None)(job)
        agent.task("unguarded", guard="available")(job)
        self.lab = Lab(agent, names, settings=replace(LAN, slots=SLOTS), roster=tuple(names))
        self.lab.traces_entries = False

    async def form(self):
        engine = await self.lab.form()
        size = len(self.lab.live())
        await self.lab.sure(
            lambda: all(e.electorate.votes and len(e.electorate.version.voters) == size for e in self.lab.live())
        )
        return engine

    def put(self, kind, seconds, key, terms=NO_TERMS):
        task = f"{kind}/{key}"
        self.lab.engine("a").inbox.add(task, kind, pack_payload("the payload", seconds), terms)
        return task

    async def fill(self, tasks, seconds=3600):
        for number in range(tasks):
            self.put("job", seconds, str(number))
        await self.lab.lapse(1)


def count_calls(patch, owner, name):
    """Returns the list to which each call adds its arguments."""
    calls, plain = [], getattr(owner, name)
    patch.setattr(owner, name, lambda *arguments: calls.append(arguments) or plain(*arguments))
    return calls


def scans_by_turn(patch):
    """Returns the list to which each turn of the loop adds its number of scans."""
    scans, turns, plain = count_calls(patch, Claims, "_scan"), [], asyncio.Handle._run

    def counted(handle):
        scans.clear()
        plain(handle)
        turns.append(len(scans))

    patch.setattr(asyncio.Handle, "_run", counted)
    return turns


def test_a_full_pool_looks_only_at_the_front_of_its_queue(monkeypatch):
    async def scenario():
        batch = Batch("ab")
        await batch.form()
        await batch.fill(200)
        pumps, pops = count_calls(monkeypatch, Claims, "pump"), count_calls(monkeypatch, Readiness, "pop")
        await batch.lab.lapse(1)
        assert 0 < len(pops) <= len(pumps)

    run(scenario)


def test_a_new_view_is_met_in_slices_and_a_new_roster_skips_the_queue(monkeypatch):
    async def scenario():
        batch = Batch("abc")
        engine = await batch.form()
        await batch.fill(LONG)
        turns, votes = scans_by_turn(monkeypatch), count_calls(monkeypatch, Voting, "_vote")
        batch.lab.kill("c")
        await batch.lab.sure(lambda: len(engine.membership.view.members) == 2)
        engine.voting._was_voting = False  # as when it has just become a voter
        await batch.lab.lapse(1)
        assert max(turns) <= SLICE_ITEMS + 3 * SLOTS
        assert len({task for _, task, _ in votes}) <= 3 * SLOTS
        assert sum(len(live.claims._ready) for live in batch.lab.live()) == LONG - 2 * SLOTS

    run(scenario)


def test_a_slice_of_a_rescan_ends_early_on_a_slow_core(monkeypatch):
    async def scenario():
        batch = Batch("a")
        engine = await batch.form()
        await batch.fill(50)
        scans, now = count_calls(monkeypatch, Claims, "_scan"), engine.world.now
        engine.claims.controls_changed()
        with monkeypatch.context() as patch:
            patch.setattr(engine.world, "now", lambda: now() + len(scans) * SLICE_S / 4.5)
            engine.claims.pump()
        assert len(scans) == 5
        await let_loop_turn()  # the next slices wait for no tick
        assert len({task for _, task, _ in scans}) == 50

    run(scenario)


def test_news_that_changes_no_owner_skips_the_queue(monkeypatch):
    async def scenario():
        batch = Batch("ab")
        engine = await batch.form()
        await batch.fill(100)
        engine.membership.version += 1  # the first rescan takes in the tasks that were looked at for a claim
        await batch.lab.lapse(0.2)
        scans = count_calls(monkeypatch, Claims, "_scan")
        engine.membership.version += 1
        await batch.lab.lapse(0.2)
        assert 0 < len(scans) <= 2 * SLOTS + 1

    run(scenario)


def test_views_that_keep_changing_stop_neither_the_claims_nor_the_rescan(monkeypatch):
    async def scenario():
        batch = Batch("a")
        engine = await batch.form()
        await batch.fill(LONG)
        scans = count_calls(monkeypatch, Claims, "_scan")
        monkeypatch.setattr(engine.claims._rescan, "_who", object)  # the replicas are never the same again
        for slots in range(SLOTS + 1, SLOTS + 5):
            engine.executor.slots.fixed.size = slots
            engine.membership.version += 1
            engine.claims.pump()
            assert engine.claims._rescan.remaining
            assert len(engine.claims.taken) == slots
        assert len({task for _, task, _ in scans}) == LONG

    run(scenario)


def test_a_task_that_a_rescan_has_not_reached_is_not_claimed_by_its_former_owner(monkeypatch):
    async def scenario():
        batch = Batch("a", guard="available")
        engine = await batch.form()
        await batch.fill(LONG)
        last = batch.put("job", 3600, key="last", terms=Terms(priority=1))
        await batch.lab.lapse(0.2)
        monkeypatch.setattr(engine.claims, "owns", lambda key, kind: key != last)
        monkeypatch.setattr(engine.claims._rescan, "_who", object)
        engine.executor.slots.fixed.size += 1
        engine.membership.version += 1
        engine.claims.pump()
        assert len(engine.claims.taken) == SLOTS + 1
        assert last not in engine.claims.taken

    run(scenario)


def test_the_tasks_of_a_dead_replica_are_scanned_first(monkeypatch):
    async def scenario():
        batch = Batch("abc")
        engine = await batch.form()
        for number in range(20):
            batch.put("job", 3600, key=f"old{number}", terms=Terms(priority=-1))
        await batch.fill(20)
        taken = set(engine.claims.taken)
        scans = count_calls(monkeypatch, Claims, "_scan")
        batch.lab.kill("c")
        await batch.lab.sure(lambda: len(engine.membership.view.members) == 2)
        await batch.lab.lapse(1)
        ours = [task for claims, task, _ in scans if claims is engine.claims]
        assert set(ours[: len(taken)]) == taken

    run(scenario)


@pytest.mark.parametrize("release", ["command", "predecessor", "time"])
def test_tasks_that_are_released_together_are_scanned_in_slices_and_start_by_priority(release, monkeypatch):
    async def scenario():
        batch = Batch("a")
        engine = await batch.form()
        terms = Terms()
        if release == "command":
            engine.control.issue(Target(kind="job"), "pause", "", lambda ordered: None)
        elif release == "predecessor":
            terms = Terms(after=(batch.put("unguarded", 2, key="first"),))
        else:
            terms = Terms(not_before_ms=int(engine.world.wall() + 3) * 1000)
        for number in range(LONG):
            batch.put("job", 3600, key=str(number), terms=replace(terms, priority=int(number == LONG - 1)))
        await batch.lab.lapse(1)
        batch.started.clear()
        turns = scans_by_turn(monkeypatch)
        if release == "command":
            engine.control.issue(Target(kind="job"), "run", "", lambda ordered: None)
        await batch.lab.sure(lambda: len(batch.started) == SLOTS)
        assert batch.started == [f"job/{LONG - 1}", "job/0"]
        assert max(turns) <= 2 * SLICE_ITEMS + 3 * SLOTS

    run(scenario)


def test_an_unguarded_task_behind_guarded_ones_is_still_delegated():
    async def scenario():
        batch = Batch("ab")
        engine = await batch.form()
        keys = [key for key in map(str, range(100)) if engine.claims.owns(f"job/{key}", "job")]
        for key in keys[:10]:
            batch.put("job", 3600, key=key)
        key = next(key for key in keys if engine.claims.owns(f"unguarded/{key}", "unguarded"))
        await batch.lab.lapse(1)
        task = batch.put("unguarded", 0, key=key)
        await batch.lab.sure(lambda: engine.ledger.task(task).done is not None)
        assert engine.ledger.task(task).done.author == "b"

    run(scenario)


def test_a_bar_that_comes_and_goes_moves_no_task_twice_and_keeps_the_order(monkeypatch):
    async def scenario():
        batch = Batch("a")
        engine = await batch.form()
        throttled = engine.executor.waits.throttled  # as when too many handlers wait for a quota
        throttled.add("job")
        await batch.fill(100, seconds=0.07)
        urgent = batch.put("job", 0.07, "urgent", Terms(priority=1))
        cancelled = "job/50"
        await batch.lab.lapse(0.1)
        engine.ledger.write(Cancel(cancelled, engine.ledger.stamp(), "a", 1))
        await batch.lab.sure(lambda: engine.ledger.task(cancelled).done is not None)
        assert batch.started == []

        pops, scans = count_calls(monkeypatch, Readiness, "pop"), count_calls(monkeypatch, Claims, "_scan")
        pumps = count_calls(monkeypatch, Claims, "pump")
        while engine.claims.open:
            throttled.symmetric_difference_update({"job"})
            await batch.lab.lapse(0.1)
        assert batch.started == [urgent, *(f"job/{number}" for number in range(100) if number != 50)]
        assert len(pops) <= len(pumps) + 100
        assert len(scans) <= 6 * 100

    run(scenario)


def test_compaction_copies_a_queue_in_smaller_turns_on_a_slow_core(monkeypatch):
    async def scenario():
        batch = Batch("a")
        engine = await batch.form()
        turns, now = count_calls(monkeypatch, Ledger, "compact"), engine.world.now
        monkeypatch.setattr(engine.world, "now", lambda: now() + len(turns) * 4 * SLICE_S)
        await batch.fill(LONG)
        await batch.lab.sure(lambda: len(turns) >= 3)
        first, second, third, *_ = (entries for _, _, entries, _, _ in turns)
        assert first == compaction.FRONT > 3 * second > 9 * third

    run(scenario)
