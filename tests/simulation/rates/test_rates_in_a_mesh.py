"""`rate=` on three replicas: through restarts, expiry, partitions, deploys and an upgrade."""

import asyncio
from dataclasses import replace
from itertools import pairwise

import pytest
from tests.agents import new_agent
from tests.runtime.harness import LAN, Lab, run

from actonce import Concurrency, Rate
from actonce.facade.status import reporting, wait_reasons
from actonce.features.rates.log import STARTS, TIMES_MAX
from actonce.features.rates.starts import RateGate
from actonce.model.concurrency import group_of
from actonce.storage.archive_rows import memory_key
from actonce.tasks.claiming.rates import RateLines
from actonce_crdt import place, unpack_value

PERIOD_S = 5.0
PER_PERSON = Rate(1, PERIOD_S, key=lambda key: key[:3])
FORGETFUL = replace(LAN, compact_after_entries=4, archive_after_s=0.05, retention_s=0.5, forget_after_s=1.0)


class Pagers(Lab):
    """A task's payload is its key, which begins with the name of a person."""

    def __init__(self, names="abc", *, rate=PER_PERSON, settings=LAN, concurrency=None, **more):
        super().__init__(self.make, names, settings, **more)
        self.rates = dict.fromkeys(names, rate)
        self.concurrency = concurrency
        self.starts = {}
        self.started_on = {}
        self.at_start = lambda name: None

    def make(self, world, feed):
        agent = new_agent("oncall")

        @agent.task("page", rate=self.rates[world.name], concurrency=self.concurrency)
        async def page(ctx, key):
            await world.alive()
            self.starts.setdefault(key, self.loop.time())
            self.started_on.setdefault(key, world.name)
            self.at_start(world.name)
            await world.alive()

        return agent

    def send(self, *keys, name="a"):
        for key in keys:
            self.submit(name, "page", key, key)

    async def started(self, count):
        assert await self.until(lambda: len(self.starts) >= count, 60), self.starts

    @property
    def gaps(self):
        return [later - earlier for earlier, later in pairwise(sorted(self.starts.values()))]


def test_a_start_outlasts_its_task_and_a_restart_of_all_replicas():
    async def scenario():
        lab = Pagers(rate=Rate(1, "1h"), settings=FORGETFUL)
        await lab.form()
        lab.send("ann1")
        await lab.started(1)
        lab.skip_time(1_800)
        await lab.sure(lambda: all("page/ann1" not in engine.ledger.tasks for engine in lab.live()))
        for name in lab.names:
            lab.restart(name)
        await lab.sure(lab.is_formed)
        lab.send("ann2")
        await asyncio.sleep(2)
        assert list(lab.starts) == ["ann1"]
        lab.skip_time(1_800)
        await lab.started(2)

    run(scenario)


async def gaps_after_a_partition():
    """The minority issues a ticket just before it notices the cut, and the majority starts another task."""
    lab = Pagers()
    await lab.form()
    issuer = next(engine for engine in lab.live() if engine.claims.owns(" " + line_of("ann"), "page"))
    name = issuer.me.name
    lab.isolate(name)
    lab.send("ann1", name=name)
    await lab.sure(lambda: lab.state("page/ann1", name).ticket)
    lab.send("ann2", name=next(other for other in lab.names if other != name))
    await lab.started(1)
    lab.heal()
    await lab.started(2)
    return lab.gaps


def line_of(person):
    return group_of("page", PER_PERSON, person)


def test_a_ticket_from_a_minority_starts_no_task_early():
    (gap,) = run(gaps_after_a_partition)
    assert PERIOD_S <= gap < PERIOD_S + 1


def test_trust_in_a_ticket_is_caught(bug_patch):
    decide = RateGate._decide

    def start_anyway(gate, run):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(RateLines, "room_at_ms", lambda *_, **__: 0)
            decide(gate, run)

    bug_patch.setattr(RateGate, "_decide", start_anyway)
    assert min(run(gaps_after_a_partition)) < PERIOD_S


def test_a_start_counts_if_its_record_is_lost_and_the_task_is_cancelled():
    async def scenario():
        lab = Pagers()
        await lab.form()

        def crash(name):
            lab.at_start = lambda name: None
            lab.isolate(name)
            lab.kill(name)

        lab.at_start = crash
        lab.send("ann1")
        await lab.started(1)
        survivor = lab.live()[0].me.name
        lab.cancel(survivor, "page/ann1")
        lab.send("ann2", name=survivor)
        await lab.started(2)
        assert lab.state("page/ann1", survivor).done.how == "cancelled"
        assert lab.gaps[0] >= PERIOD_S

    run(scenario)


def test_the_owners_of_many_concurrency_groups_share_one_rate_in_order():
    async def scenario():
        lab = Pagers(rate=Rate(1, 0.5), concurrency=Concurrency(1, key=str))
        await lab.form()
        keys = [f"ann{number}" for number in range(6)]
        lab.send(*keys)
        await lab.started(len(keys))
        assert list(lab.starts) == keys
        assert all(0.5 <= gap < 1 for gap in lab.gaps)

    run(scenario)


def test_a_rolling_deploy_limits_the_replicas_that_have_the_rate():
    async def scenario():
        lab = Pagers(rate=None)
        lab.rates["b"] = lab.rates["c"] = Rate(1, 0.5)
        await lab.form()
        for name in lab.names:
            lab.send(*(f"{name}{number}" for number in range(3)), name=name)
        await lab.started(9)
        lab.starts = {key: at for key, at in lab.starts.items() if lab.started_on[key] != "a"}
        assert len(lab.gaps) > 2
        assert min(lab.gaps) >= 0.499

    run(scenario)


def test_tasks_wait_until_the_last_replica_is_upgraded():
    async def scenario():
        lab = Pagers("a", version=7)
        engine = await lab.form()
        lab.send("ann1", "ann2")
        await asyncio.sleep(1)
        assert (lab.starts, lab.state("page/ann1").policy) == ({}, None)
        assert "actonce upgrade" in reporting.explain(engine, "page/ann1")["waits"]
        lab.nodes["a"].version = 8
        lab.restart("a")
        await lab.started(2)
        assert lab.gaps[0] >= PERIOD_S

    run(scenario)


def test_every_replica_says_until_when_a_task_waits():
    async def scenario():
        lab = Pagers(rate=Rate(1, "1h"))
        await lab.form()
        lab.send("ann1", "ann2")
        await lab.started(1)
        until = reporting.moment(lab.world().wall() + 3_600)[:16]
        await asyncio.sleep(0.5)
        for engine in lab.live():
            state = engine.ledger.task("page/ann2")
            text = reporting.explain(engine, "page/ann2")["waits"]
            assert text.startswith(f"waits for its rate, at least until {until}")
            assert reporting.task_row(engine, state.task, state)["waits"] == text
            assert wait_reasons.of_overdue(engine, state) == ("rate", text)

    run(scenario)


def test_nothing_is_kept_of_a_key_whose_period_has_passed():
    async def scenario():
        lab = Pagers("a", rate=Rate(1, 0.5, key=lambda key: key[:3]), settings=FORGETFUL)
        engine = await lab.form()
        lab.send("ann1", "ann2", "bob1")
        await lab.started(3)
        lab.skip_time(120)
        await asyncio.sleep(5)
        lines = engine.claims.groups.rates
        assert not any([lines._lines, lines._line_of, lines._stalled, lines._timers._timers])
        assert not engine.claims.groups._groups
        assert not any(STARTS in key for key in engine.ledger.state.place_states)
        assert engine.ledger.archive.get(memory_key(place("m", STARTS, line_of("bob")))) is None

    run(scenario)


def test_the_record_of_a_high_limit_stays_small_and_loses_no_start():
    async def scenario():
        rate = Rate(10_000, "1h")
        lab = Pagers("a", rate=rate)
        engine = await lab.form()
        for _ in range(300):
            engine.rates._log.add("page", rate)
            lab.skip_time(10)
        (write,) = engine.memory.store.place_state(place("m", STARTS, "page")).live
        assert len(unpack_value(write.value)) <= TIMES_MAX + 1
        assert sum(starts.number for starts in engine.rates._log.recent("page", rate)) == 300

    run(scenario)
