"""The roster autopilot: it keeps up with rollouts, respects its limits, and readiness tells the truth."""

from dataclasses import replace

import anyio
import pytest
from tests.runtime.harness import run
from tests.simulation.guards import planted_majority
from tests.simulation.planted import only
from tests.simulation.quotas.quota_work import Callers
from tests.simulation.roster import planted_autopilot
from tests.simulation.roster.replacing import LIMIT, RESOURCE, WINDOW_S, Fleet

from actonce.core.errors import ConfigError, RosterRefused
from actonce.core.settings import LAN
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.guards import departures
from actonce.sim.plan import Mix
from actonce.sim.run import run_seed
from actonce_crdt.roster import VERSIONS_KEPT


async def rollout(count, *, surge, seed=1, **settings):
    fleet = await Fleet(seed, **settings).form()
    await fleet.roll(count - 2, surge=surge)
    callers = [Callers(fleet, name) for name in fleet.running()]
    for caller in callers:
        caller.start(2)
    await fleet.roll(2, surge=surge)
    await fleet.paid_once()
    await fleet.sure(lambda: fleet.voters() == fleet.running() and fleet.permits() == LIMIT)
    await anyio.sleep(2 * WINDOW_S)
    for caller in callers:
        caller.wanted = False
    assert len(fleet.feed.provider.calls) > 2 * LIMIT
    assert fleet.violations() == []
    return fleet


@pytest.mark.soak
def test_twenty_replacements_lose_no_task_and_no_permit_and_leave_little_behind():
    async def scenario():
        fleet = await rollout(20, surge=True, compact_absent_after_s=8.0, compact_after_entries=32)
        await anyio.sleep(4.0)
        for engine in fleet.live():
            status = Queries(engine).status()
            assert status["degraded"] == []
            assert sorted(row["name"] for row in status["replicas"]) == fleet.running()
            assert engine.electorate.version.number > 40
            assert len(engine.ledger.state.rosters) <= 2 * VERSIONS_KEPT
            assert len(engine.ledger.state.departures) <= VERSIONS_KEPT

    run(scenario)


@pytest.mark.slow
def test_a_rollout_that_stops_a_replica_before_it_starts_the_next(monkeypatch):
    monkeypatch.setattr("actonce.mesh.departed.REPLACED_MAX", 2)

    async def scenario():
        fleet = await rollout(5, surge=False)
        await fleet.sure(lambda: all(len(engine.membership.peers) <= 2 + 2 + 1 for engine in fleet.live()))

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("bug", [None, planted_autopilot.ready_before_voting, planted_autopilot.nobody_removed])
def test_a_rollout_that_kills_every_replica(bug, monkeypatch):
    async def scenario():
        fleet = await Fleet().form()
        await fleet.sure(lambda: fleet.voters() == list("abc"))
        await fleet.roll(3, kill_every=1, surge=True)
        fleet.pay(fleet.running()[0])
        await fleet.paid_once()

    monkeypatch.setattr(Fleet.sure, "__defaults__", (6.0,))
    if bug is None:
        run(scenario)
        return
    bug(monkeypatch)
    with pytest.raises(AssertionError, match="minority side"):
        run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("planted", [False, True])
def test_permits_that_a_killed_replica_was_about_to_transfer_come_back(planted, monkeypatch):
    async def scenario():
        fleet = await Fleet().form()
        fleet.monitor_permits()
        await fleet.sure(lambda: fleet.permits("c") == LIMIT // 3)
        Callers(fleet, "a").start(LIMIT)
        state = fleet.engine("a").quotas.resource_states[RESOURCE].account.state
        await fleet.sure(lambda: state().shares["c/journal-c"].away > state().given("c/journal-c"))
        fleet.kill("c")
        assert await fleet.until(lambda: fleet.permits() == LIMIT, 12.0) != planted
        assert fleet.violations() == []

    if planted:
        planted_autopilot.announced_stays(monkeypatch)
    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("planted", [False, True])
def test_many_voters_leave_at_once(planted, monkeypatch):
    async def scenario():
        fleet = await Fleet(reclaim=None).form("abcdef")
        assert fleet.voters() == list("abcdef")
        async with anyio.create_task_group() as group:
            for name in "abc":
                group.start_soon(fleet.leave, name)
        assert await fleet.until(lambda: fleet.voters() == list("def") and fleet.is_ready("d"), 2.0) != planted

    if planted:
        planted_autopilot.exits_at_once(monkeypatch)
    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("planted", [False, True])
def test_a_dead_voter_is_removed_down_to_three_and_votes_again_when_it_returns(planted, monkeypatch):
    async def scenario():
        fleet = await Fleet(voter_dead_after_s=3.0).form("abcd")
        fleet.kill("d")
        await anyio.sleep(2.0)
        assert fleet.voters() == list("abcd")
        await fleet.sure(lambda: fleet.voters() == list("abc") and fleet.engine("a").electorate.is_stable)
        fleet.kill("c")
        await anyio.sleep(6.0)
        assert (fleet.voters() == list("abc")) != planted
        fleet.start("d")
        await fleet.sure(lambda: fleet.voters() == list("abd"))

    if planted:
        planted_autopilot.shrinks_below_three(monkeypatch)
    run(scenario)


@pytest.mark.parametrize("planted", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_minority_changes_nothing_and_is_not_ready(planted, monkeypatch):
    async def scenario():
        fleet = await Fleet(voter_dead_after_s=1.0).form()
        for other in "ab":
            fleet.cut("c", other)
            fleet.cut(other, "c")
        await anyio.sleep(2.0)
        fleet.pay("a")
        fleet.submit("c", "pay", 1, "m1")
        await anyio.sleep(3.0)
        if planted:
            assert any("needs a majority, posted by" in text for text in fleet.violations())
            return
        await fleet.paid_once()
        assert fleet.voters("c") == list("abc")
        assert Queries(fleet.engine("c")).is_acting()
        assert [fleet.is_ready(name) for name in "abc"] == [True, True, False]

    if planted:
        planted_autopilot.removes_without_a_majority(monkeypatch)
    run(scenario)


def test_a_wiped_voter_votes_again_with_its_new_journal():
    async def scenario():
        fleet = await Fleet().form()
        fleet.kill("c")
        fleet.wipe("c")
        await fleet.sure(lambda: len(fleet.engine("a").membership.in_play()) == 2)
        c = fleet.start("c")
        await fleet.sure(lambda: fleet.is_ready("c"))
        assert c.electorate.votes
        assert fleet.voters() == list("abc")

    run(scenario)


def test_a_single_voter_stays_alone_beside_one_member_and_hands_over_when_it_leaves():
    async def scenario():
        fleet = await Fleet().form("ab")
        await anyio.sleep(2 * LAN.voter_stable_after_s)
        assert fleet.voters() == ["a"]
        await fleet.leave("a")
        assert fleet.voters() == ["b"]
        await fleet.replace("b", "c", kill=False, surge=True)
        assert fleet.voters() == ["c"]
        fleet.pay("c")
        await fleet.paid_once()

    run(scenario)


def test_a_member_that_does_not_stay_is_not_promoted():
    async def scenario():
        fleet = await Fleet().form()
        number = fleet.engine("a").electorate.version.number
        fleet.add("d")
        await anyio.sleep(LAN.voter_stable_after_s / 4)
        assert Queries(fleet.engine("d")).is_acting()
        assert not fleet.is_ready("d")
        assert all(map(fleet.is_ready, "abc"))
        fleet.kill("d")
        await anyio.sleep(2 * LAN.voter_stable_after_s)
        assert fleet.engine("a").electorate.version.number == number

    run(scenario)


@pytest.mark.slow
def test_a_voter_that_an_operator_removed_stays_out():
    async def scenario():
        fleet = await Fleet().form("abcd")
        Commands(fleet.engine("b")).remove_voter("d", lambda refusal: None)
        await fleet.sure(lambda: fleet.voters() == list("abc"))
        await fleet.leave("d")
        fleet.start("d")
        await anyio.sleep(2 * LAN.voter_stable_after_s)
        assert fleet.voters() == list("abc")
        assert fleet.is_ready("d")

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("manual", ["roster", "no autopilot"])
def test_one_member_with_a_manual_roster_turns_the_autopilot_off(manual):
    async def scenario():
        fleet = await Fleet().form()
        if manual == "roster":
            fleet.roster = tuple("abc")
        else:
            fleet.settings = replace(fleet.settings, autopilot=False)
        fleet.add("d")
        await anyio.sleep(2 * LAN.voter_stable_after_s)
        assert fleet.voters() == list("abc")
        assert fleet.is_ready("d")
        assert not Queries(fleet.engine("a")).roster()["autopilot"]

    run(scenario)


@pytest.mark.slow
def test_it_respects_the_removals_of_release_0_1_0(monkeypatch):
    """That release had no autopilot, and did not record why a replica has lost its vote."""

    async def scenario():
        fleet = Fleet(autopilot=False)
        with monkeypatch.context() as old_writer:
            old_writer.setattr(departures, "record", lambda *_, **__: None)
            await fleet.form("abcde")
            for change, name in (("add", "b"), ("add", "c"), ("add", "d"), ("remove", "d")):
                replies = []
                getattr(fleet.engine("a").electorate, change)(name, replies.append)
                await fleet.sure(lambda: replies == [None])  # noqa: B023 - awaited before the next round
            assert fleet.voters() == list("abc")
            for name in "abcde":
                fleet.kill(name)
        fleet.settings = replace(fleet.settings, autopilot=True)
        for name in "abcde":
            fleet.start(name)
        await fleet.sure(lambda: fleet.voters() == list("abce"))
        await anyio.sleep(2 * LAN.voter_stable_after_s)
        assert not fleet.engine("d").electorate.votes

    run(scenario)


def test_a_recovery_needs_a_lost_majority_and_the_names_of_the_lost():
    async def scenario():
        fleet = await Fleet().form()
        commands = Commands(fleet.engine("a"))
        with pytest.raises(RosterRefused, match="nothing to recover"):
            commands.recover_roster([], lambda reply: None)
        fleet.kill("b")
        fleet.kill("c")
        fleet.pay("a")  # it is stored, since a has not noticed yet
        await fleet.sure(lambda: len(fleet.engine("a").membership.in_play()) == 1)
        await fleet.sure(Queries(fleet.engine("a")).is_acting)
        with pytest.raises(RosterRefused, match="unreachable voters are now: b, c"):
            commands.recover_roster(["b"], lambda reply: None)
        commands.recover_roster(["b", "c"], lambda reply: None)
        await fleet.paid_once()
        fleet.start("b")  # they were not lost after all
        fleet.start("c")
        await fleet.sure(lambda: all(engine.electorate.votes for engine in fleet.live()) and fleet.converged())
        assert fleet.voters() == list("abc")
        assert fleet.violations() == []

    run(scenario)


@pytest.mark.seeds(slow=[1], soak=[2])
def test_tasks_run_once_while_it_steers_through_faults(seed):
    mix = only(
        (0.2, 1.0), Mix(partition_s=(1.0, 4.0), down_s=(0.5, 4.0)), Partition=2, Crash=2, Leave=2, Join=1, Vote=1
    )
    settings = replace(LAN, voter_dead_after_s=0.2)
    scenario = planted_majority.scenario(10.0, 30, (0.3, 2.0), replicas=(4, 5), mix=mix, settings=settings)
    assert run_seed(seed, scenario, planted_majority.make_agent).violations == []


def test_the_setting_is_a_flag():
    with pytest.raises(ConfigError, match=r"autopilot .* must be True or False"):
        replace(LAN, autopilot="no")
