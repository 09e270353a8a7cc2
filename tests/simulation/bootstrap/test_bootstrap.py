"""`bootstrap_expect`: replicas with the same options form exactly one mesh."""

import itertools

import pytest
from tests.marks import first_is_quick, others_soak
from tests.runtime.harness import run
from tests.simulation.bootstrap.bootstrapping import PERMITS, SCENARIOS, Fleet, seeded
from tests.simulation.bootstrap.planted_bootstrap import PLANTED

from actonce.facade.status.reporting import degraded
from actonce.mesh.bootstrap import SeedList


@pytest.mark.parametrize("order", others_soak(map("".join, itertools.permutations("cba")), but=["cba", "abc"]))
def test_the_founders_vote_and_share_the_permits_in_any_start_order(order):
    async def scenario():
        fleet = Fleet()
        for count, name in enumerate(order[:2], 1):
            fleet.start(name)
            await fleet.lapse(2.5)
            assert f"found {count} of 3 expected replicas ({', '.join(sorted(order[:count]))})" in fleet.waits_for(name)
        fleet.start(order[2])
        await fleet.check_one_mesh()
        await fleet.sure(lambda: all(engine.electorate.votes for engine in fleet.live()))
        assert {engine.electorate.version.number for engine in fleet.live()} == {1}
        accounts = [engine.quotas.resource_states["llm/requests"].account for engine in fleet.live()]
        await fleet.sure(lambda: [account.held for account in accounts] == [PERMITS // 3] * 3)
        assert await fleet.until(lambda: not any(map(degraded, fleet.live())), 2)
        fleet.kill("a")
        assert await fleet.outcome("pay", 1, name="b") == (True, None)

    run(scenario)


def test_the_lease_that_a_replica_announces_at_its_start_is_no_evidence_of_a_mesh():
    async def scenario():
        fleet = Fleet(reclaim="1h")
        fleet.start_all()
        await fleet.check_one_mesh()
        assert await fleet.outcome("pay", 1, name="b") == (True, None)

    run(scenario)


@pytest.mark.parametrize("scenario", first_is_quick(SCENARIOS), ids=lambda scenario: scenario.__name__)
def test_scenario(scenario):
    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "scenario", "verdict"), PLANTED, ids=lambda part: getattr(part, "__name__", ""))
def test_a_planted_bug_is_caught(bug, scenario, verdict, bug_patch):
    bug(bug_patch)
    with pytest.raises(AssertionError, match=f"^{verdict}"):
        run(scenario)


@pytest.mark.seeds(quick=[0], slow=[1, 2], soak=range(3, 15))
def test_seeded_starts_and_faults(seed):
    run(seeded, seed)


@pytest.mark.slow
@pytest.mark.parametrize("name", "ab")
def test_a_crash_at_each_step(name):
    """Each send, write and sync of the proposer and of another founder, from the proposal to the first view."""

    async def scenario(step):
        fleet = Fleet()
        fleet.start_all()
        await fleet.sure(lambda: fleet.engine("a").bootstrap._searched_s > 1.5)
        world = fleet.world(name)
        world.crash_at = world.points + step
        await fleet.sure(lambda: world.dead)
        was_member = fleet.has_view(name)
        fleet.start(name)
        await fleet.check_one_mesh()
        return was_member

    steps = next(step for step in itertools.count(1) if run(scenario, step))
    assert steps > 10


def test_a_wiped_replica_that_is_back_before_it_was_missed_waits_for_its_name():
    async def scenario():
        fleet = Fleet()
        fleet.start_all()
        await fleet.check_one_mesh()
        fleet.replace_disk("a")
        fleet.start("a")
        await fleet.check_one_mesh()
        assert any("name taken" in note for _, note in fleet.engine("a").notes)

    run(scenario)


def test_submissions_before_the_mesh_are_no_evidence_of_one():
    async def scenario():
        fleet = Fleet()
        fleet.start_all("ab")
        fleet.submit("b", "pay", 1, "k")
        await fleet.sure(lambda: "pay/k" in fleet.engine("a").ledger.state.tasks)
        await fleet.lapse(0.1)
        fleet.kill("a")
        fleet.start_all()
        await fleet.check_one_mesh()
        await fleet.sure(lambda: fleet.paid == [1])

    run(scenario)


def test_an_acceptance_survives_a_snapshot():
    async def scenario():
        fleet = Fleet()
        fleet.start_all()
        await fleet.the_moment(lambda: fleet.acceptances("b"))
        fleet.kill("a")
        fleet.engine("b").ledger.snapshot()
        await fleet.lapse(0.1)
        fleet.kill("b")
        fleet.start("b")
        await fleet.lapse(2)
        assert "a may have started the mesh" in fleet.waits_for("b")

    run(scenario)


def test_replicas_that_expect_different_numbers_say_so():
    async def scenario():
        fleet = Fleet()
        fleet.nodes["c"].bootstrap_expect = 2
        fleet.start_all()
        await fleet.lapse(3)
        assert fleet.founded == set()
        assert "--bootstrap-expect is 3 here, and differs on c" in fleet.waits_for("a")
        assert "--bootstrap-expect is 2 here, and differs on a, b" in fleet.waits_for("c")

    run(scenario)


def test_a_declared_roster_leaves_other_founders_out():
    async def scenario():
        fleet = Fleet()
        fleet.roster = ("a", "b")
        fleet.start_all()
        await fleet.sure(lambda: fleet.engine("c").electorate.version is not None)
        assert fleet.engine("c").electorate.version.names == ("a", "b")

    run(scenario)


@pytest.mark.slow
def test_without_a_seed_list_connected_replicas_form_one_mesh_however_many_start():
    """As over a broker."""

    async def scenario():
        fleet = Fleet("abcdef")
        for name in "fedcba":
            fleet.start(name).bootstrap.seeds = SeedList()
            await fleet.lapse(0.05)
        await fleet.check_one_mesh()

    run(scenario)


def test_seeds_are_dialed_while_they_are_in_the_list():
    async def scenario():
        fleet = Fleet("axy", seeds="a")
        engine = fleet.start("a")
        for others in ("x", "xy", "y"):
            engine.bootstrap.seeds_resolved(SeedList(addresses=frozenset("a" + others), own=frozenset("a")))
            assert fleet.world("a").transport.dialing == set(others)

    run(scenario)
