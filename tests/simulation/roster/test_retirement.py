"""Retiring a replica: what is taken, what is refused, and the limit of a quota when the replica returns."""

import anyio
import pytest
from tests.runtime.harness import run
from tests.simulation.quotas.quota_work import Callers
from tests.simulation.roster import planted_autopilot
from tests.simulation.roster.replacing import LIMIT, RESOURCE, SHARE, WINDOW_S, Fleet, fleet_of, retire

from actonce.core.errors import NoSuchTarget, RosterRefused, WrongState
from actonce.engine.retirement import DeathUnproved
from actonce.facade.queries import Queries
from actonce.features.quotas.service import Quotas
from actonce.sim.limit_checkers import limits_kept
from actonce_crdt import VERSION


async def load(fleet, windows=2.5):
    for name in fleet.running():
        Callers(fleet, name).start(LIMIT)
    await anyio.sleep(windows * WINDOW_S)


def test_it_takes_the_vote_the_permits_and_the_founder_role_and_clears_the_status():
    async def scenario():
        fleet = await fleet_of()
        fleet.kill("a")
        await fleet.sure(lambda: len(fleet.engine("b").membership.in_play()) == 2)
        result = await retire(fleet, "a", at="b", stopped=False)
        assert (result.vote_removed, result.permits, result.leased) == (True, {RESOURCE: SHARE}, {})
        assert fleet.voters() == ["b", "c"]
        assert fleet.permits() == LIMIT
        assert Queries(fleet.engine("b")).quotas()["founders"] == ["b"]
        await fleet.sure(lambda: all("a" not in engine.membership.peers for engine in fleet.live()))
        assert [warning.partition(".")[0] for warning in fleet.warnings("c")] == ["only b votes"]
        assert (await retire(fleet, "a", at="c")).permits == {}

    run(scenario)


@pytest.mark.slow
def test_the_log_of_a_retired_replica_is_compacted_without_waiting():
    async def scenario():
        fleet = await fleet_of(guard="available", forget_after_s=320.0)
        fleet.kill("a")
        await anyio.sleep(2.0)
        await retire(fleet, "a", at="b")
        await fleet.sure(lambda: not fleet.engine("c").ledger.document.count("a"), limit_s=25.0)

    run(scenario)


def test_what_is_refused():
    async def scenario():
        fleet = await fleet_of()
        with pytest.raises(NoSuchTarget, match="no replica 'typo' is known"):
            await retire(fleet, "typo")
        for name in "ab":
            with pytest.raises(WrongState, match=f"{name} is running"):
                await retire(fleet, name)
        fleet.isolate("c")
        await anyio.sleep(2.0)
        with pytest.raises(DeathUnproved, match="c may only be cut off"):
            await retire(fleet, "c", stopped=False)
        with pytest.raises(RosterRefused, match="no majority"):
            await retire(fleet, "a", at="c")
        assert fleet.voters("a") == fleet.voters("c") == list("abc")
        assert fleet.permits("a", "b") == 2 * SHARE

    run(scenario)


@pytest.mark.slow
def test_leased_permits_wait_for_their_lease_even_if_the_operator_was_wrong():
    async def scenario():
        fleet = await fleet_of(reclaim=4.0)
        fleet.monitor_permits()
        fleet.isolate("c")
        await load(fleet, windows=0.8)
        result = await retire(fleet, "c")
        assert (result.permits, list(result.leased)) == ({}, [RESOURCE])
        await fleet.sure(lambda: fleet.permits("a", "b") == LIMIT)
        await anyio.sleep(2 * WINDOW_S)
        assert fleet.violations() == []

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("planted", [False, True])
def test_a_retired_replica_returns_without_vote_or_permits(planted, monkeypatch):
    async def scenario():
        fleet = await fleet_of(seed=4)  # about every second seed shows the planted bug
        fleet.monitor_permits()
        Callers(fleet, "c").start(SHARE)
        await anyio.sleep(0.05)
        fleet.kill("c")
        await anyio.sleep(2.0)
        await retire(fleet, "c")
        fleet.start("c")
        await fleet.sure(lambda: fleet.is_ready("c"))
        await load(fleet)
        assert bool(fleet.violations()) == planted
        assert fleet.voters() == ["a", "b"]

    if planted:
        planted_autopilot.retired_keeps_its_permits(monkeypatch)
    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("planted", [False, True])
@pytest.mark.parametrize("cause", ["a transfer that nobody had read", "two operators"])
def test_permits_that_exist_twice_are_withdrawn(cause, planted, monkeypatch):
    async def scenario():
        fleet = await fleet_of(guard="available")
        if cause == "two operators":
            fleet.kill("c")
            await anyio.sleep(2.0)
            fleet.network.slow_s[frozenset("ab")] = 0.1
            async with anyio.create_task_group() as group:
                for name in "ab":
                    group.start_soon(retire, fleet, "c", name)
            fleet.network.slow_s.clear()
        else:
            fleet.isolate("c")
            fleet.engine("c").quotas.resource_states[RESOURCE].account.give("b/journal-b", SHARE)
            await anyio.sleep(0.05)
            fleet.kill("c")
            await anyio.sleep(3.0)
            assert (await retire(fleet, "c")).permits == {RESOURCE: SHARE}
            for source, target in sorted(fleet.network.cuts):
                fleet.uncut(source, target)
            monkeypatch.setattr(Quotas, "share_with_newcomers", lambda self: None)  # a share would repay its debt
            fleet.start("c")
            await fleet.sure(lambda: fleet.is_ready("c"))
            fleet.kill("c")
        await load(fleet, windows=3.5)
        assert bool(list(limits_kept(fleet))) == planted
        if not planted:
            await fleet.sure(lambda: fleet.permits() == LIMIT)
            assert len(fleet.feed.provider.calls) >= LIMIT
            assert not any(engine.quotas.overdrafts.debts for engine in fleet.live())

    if planted:
        planted_autopilot.overdraft_ignored(monkeypatch)
    run(scenario)


def test_it_takes_the_permits_and_lets_the_mesh_version_rise():
    async def scenario():
        fleet = Fleet(guard="available", reclaim=None)
        for name in "abc":
            fleet.add(name)
        await fleet.sure(lambda: fleet.permits("c") == SHARE)
        fleet.kill("c")
        for name in "ab":
            fleet.kill(name)
            fleet.nodes[name].version = VERSION + 1
            fleet.nodes[name].join = ("a", "b")
            fleet.start(name)
            await fleet.sure(lambda: fleet.is_ready(name))  # noqa: B023 - awaited before the next round
        assert fleet.engine("a").versions.holdouts() == ["c"]
        assert (await retire(fleet, "c")).permits == {RESOURCE: SHARE}
        await fleet.sure(lambda: fleet.engine("a").ledger.mesh_version == VERSION + 1)

    run(scenario)
