"""Replicas that are up but cannot serve: hung disks, blocked handler loops, slow links, and minorities."""

import statistics
from dataclasses import replace

import pytest
from tests.marks import first_is_quick
from tests.runtime.harness import run
from tests.simulation.stalls import planted_stalls, stall_seeds, stalling
from tests.simulation.stalls.stalling import THINK_S, Chats

from actonce import NotSettled
from actonce.core.placement import Traits
from actonce.core.settings import LAN
from actonce.facade.status.reporting import status
from actonce.tasks.intake.inbox import Submitted

slow = pytest.mark.slow


# Disks


@pytest.mark.parametrize("case", first_is_quick([{}, {"journal": False}, {"guard": "majority"}, {"names": "ab"}]))
def test_the_others_go_on_without_a_hung_disk(case):
    run(lambda: stalling.one_disk_hangs(**case))


def test_a_post_that_left_as_the_disk_hung_does_not_hold_its_chat_back():
    def without_lookup(agent, world):
        agent.sinks["room"].can_lookup = False
        agent.sinks["room"].never_pauses = True

    async def scenario():
        mesh = Chats(extend=without_lookup)
        await mesh.form()
        on_publish = mesh.feed.on_publish
        mesh.feed.on_publish = lambda *post: (on_publish(*post), mesh.hang("c"))
        assert await mesh.turn_s(on="c") < 10.0
        first, repeat = mesh.feed.posts
        assert first.key == repeat.key

    run(scenario)


@pytest.mark.parametrize("seconds", first_is_quick([3.0, 5.0, 12.0]))
def test_a_pause_of_all_disks_evicts_nobody(seconds):
    run(stalling.all_disks_pause, seconds)


def test_a_slow_disk_warns_until_it_recovers_and_stays_a_member():
    async def scenario():
        mesh = Chats()
        await mesh.form()
        views, disk = mesh.view_numbers(), mesh.nodes["a"].disk
        usual_s, disk.sync_s = disk.sync_s, (0.15, 0.25)
        await mesh.keep_asking(3.0)
        assert "replica a has a slow disk" in str(mesh.warnings())
        disk.sync_s = usual_s
        await mesh.keep_asking(2.0)
        assert not mesh.warnings()
        assert mesh.view_numbers() == views

    run(scenario)


@slow
def test_a_very_slow_disk_is_excluded_and_stays_out():
    run(stalling.one_disk_is_very_slow)


@slow
def test_a_mesh_whose_disks_are_all_slow_keeps_working():
    async def scenario():
        mesh = Chats()
        await mesh.form()
        views = mesh.view_numbers()
        for node in mesh.nodes.values():
            node.disk.sync_s = (0.6, 0.8)
        await mesh.keep_asking(15.0)
        assert all(map(mesh.is_ready, "abc"))
        await mesh.settle()
        assert mesh.view_numbers() == views
        assert len(mesh.feed.posts) == 30

    run(scenario)


@slow
@pytest.mark.parametrize(("hung_s", "between_s"), [(8.0, 3.0), (8.0, 0.0), (1.0, 0.0)])
def test_restarted_replicas_go_on_without_a_disk_that_hung_before(hung_s, between_s):
    async def scenario():
        mesh = Chats()
        await mesh.form()
        mesh.hang("c")
        await mesh.keep_asking(hung_s)
        for name in "ab":
            mesh.kill(name)
            mesh.start(name)
            await mesh.lapse(between_s)
        await mesh.lapse(8.0)
        views = mesh.view_numbers()
        assert await mesh.turn_s(on="c") < 1.0
        await mesh.lapse(5.0)
        assert mesh.view_numbers() == views

    run(scenario)


def test_a_lone_replica_with_a_hung_disk_is_not_ready():
    async def scenario():
        mesh = Chats("a", settings=replace(LAN, disk_stall_s=2.0))
        await mesh.form()
        recover = mesh.hang("a")
        number = mesh.ask()
        await mesh.lapse(2.5)
        assert not mesh.is_ready("a")
        recover()
        await mesh.ended(number)
        assert mesh.is_ready("a")

    run(scenario)


@pytest.mark.parametrize("guard", first_is_quick(["available", "majority"]))
def test_a_caller_at_the_hung_replica_gets_the_outcome_that_counts(guard):
    async def scenario():
        mesh = Chats(guard=guard)
        await mesh.form()
        number = mesh.ask(on="c")
        outcomes = []
        mesh.engine("c").inbox.result(f"chat/{number}", outcomes.append)
        recoveries = []

        def hang_at_the_outcome(record):
            if type(record).__name__ == "Done":
                recoveries.append(mesh.hang("c"))

        mesh.engine("c").ledger.written.subscribe(hang_at_the_outcome)
        await mesh.ended(number)
        recoveries[0]()
        await mesh.settle()
        assert outcomes == [mesh.engine("a").ledger.task(f"chat/{number}").done]

    run(scenario)


# Handler loops


@pytest.mark.promise("a handler blocks its event loop")
@slow
@pytest.mark.parametrize("guard", ["available", "majority"])
def test_a_handler_may_block_its_loop(guard):
    run(stalling.a_handler_blocks_its_loop, guard)


@slow
@pytest.mark.parametrize("guard", ["available", "majority"])
def test_a_loop_that_is_blocked_for_good_is_excluded(guard):
    run(stalling.a_loop_is_blocked_for_good, guard)


@slow
@pytest.mark.parametrize(("names", "guard"), [("abc", "available"), ("abcde", "majority")])
def test_a_handler_that_never_returns_blocks_two_replicas_at_most(names, guard):
    """The others go on. Under the guard they must be a majority for that, so it takes five replicas."""

    async def scenario():
        mesh = Chats(names, timeout="10s", guard=guard)
        await mesh.form()
        mesh.ask(blocks_s=1e6)
        await mesh.lapse(140.0)
        blocked = {name for _, name in mesh.started}
        assert len(blocked) == 2
        last = min(set(names) - blocked)
        await mesh.ended(mesh.ask(last), last)

    run(scenario)


# Slow links


@pytest.mark.parametrize("round_trip_s", first_is_quick([0.1, 0.3, 0.45, 0.6]))
def test_a_turn_waits_for_a_slow_member_twice_however_many_steps_it_has(round_trip_s):
    async def scenario():
        mesh = Chats()
        await mesh.form()
        mesh.slow("c", round_trip_s)
        await mesh.lapse(9.0)
        views = mesh.view_numbers()
        is_excluded = round_trip_s > 0.35
        assert mesh.members() == ("ab" if is_excluded else "abc")
        median_s = statistics.median([await mesh.turn_s(on=name, steps=5) for name in "abc"])
        assert median_s < THINK_S + 0.1 + (0 if is_excluded else 2 * round_trip_s)
        assert f"replica c has {'very ' * is_excluded}slow links, with round trips of" in mesh.warnings()
        assert status(mesh.engine("a"))["replicas"][2]["state"] == ("excluded" if is_excluded else "member")
        answers = mesh.offer("c", "turn")
        await mesh.sure(lambda: answers)
        assert isinstance(answers[0], NotSettled if is_excluded else Submitted)
        assert mesh.view_numbers() == views
        await mesh.settle()

    run(scenario)


@slow
def test_a_member_near_the_threshold_does_not_flap():
    async def scenario():
        mesh = Chats()
        await mesh.form()
        mesh.slow("c", 0.4)
        await mesh.sure(lambda: mesh.members() == "ab" and not mesh.engine("a").membership.view.lingering)
        await mesh.lapse(1.0)
        views = mesh.view_numbers()
        for round_trip_s, seconds in ((0.25, 12.0), (0.4, 2.0), (0.0, 5.0), (0.4, 3.0)):
            mesh.slow("c", round_trip_s)
            await mesh.lapse(seconds)
        assert mesh.view_numbers() == views
        mesh.slow("c", 0.0)
        await mesh.acting()
        assert not mesh.warnings()

    run(scenario)


@slow
def test_a_slow_member_returns_when_it_is_needed():
    async def scenario():
        mesh = Chats(guard="majority")
        await mesh.form()
        mesh.slow("c", 0.36)
        await mesh.sure(lambda: mesh.members() == "ab")
        mesh.kill("b")
        await mesh.lapse(4.0)
        assert mesh.members() == "ac"
        await mesh.ended(mesh.ask())

    run(scenario)


@slow
@pytest.mark.parametrize("case", ["all links", "two members", "another region", "a kind of its own"])
def test_slow_links_that_exclude_nobody(case):
    def extend(agent, world):
        if case == "a kind of its own" and world.name == "c":
            agent.task("rare")(lambda ctx, payload: None)

    async def scenario():
        mesh = Chats("ac" if case == "two members" else "abc", extend=extend)
        if case == "another region":
            mesh.nodes["c"].traits = Traits(region="far")
        await mesh.form()
        views = mesh.view_numbers()
        if case == "all links":
            mesh.network.delay_s = (0.19, 0.21)
        else:
            mesh.slow("c", 0.4)
        await mesh.keep_asking(12.0)
        await mesh.settle()
        assert mesh.view_numbers() == views
        assert len(mesh.feed.posts) == 24

    run(scenario)


def test_a_distant_member_repeats_no_step():
    run(stalling.near_replicas_die_after_a_step)


def test_a_distant_member_repeats_no_post():
    run(stalling.near_replicas_are_lost_after_a_post)


# Minorities


@pytest.mark.parametrize("after_s", [0.0, 0.5, 1.2, 3.0])
def test_a_minority_refuses_a_guarded_turn(after_s):
    run(stalling.a_guarded_turn_on_a_minority, after_s)


def test_sources_on_a_minority_hold_guarded_turns_back():
    run(stalling.sources_on_a_minority)


def test_a_minority_accepts_a_turn_without_a_guard():
    async def scenario():
        mesh = Chats(guard="available")
        await mesh.form()
        mesh.isolate("c")
        await mesh.lapse(6.0)
        answers = mesh.offer("c", "yes")
        await mesh.sure(lambda: answers)
        assert isinstance(answers[0], Submitted)

    run(scenario)


# Seeds and planted bugs


@pytest.mark.seeds(slow=[2, 3], soak=[4, 5, 7])
@pytest.mark.draws_modes
def test_seeds(seed):
    assert stall_seeds.run_any(seed).violations == []


@slow
@pytest.mark.parametrize(("plant", "shows"), planted_stalls.LONG_WAITS)
def test_the_checker_of_the_longest_wait_catches_a_planted_bug(plant, shows, catch, bug_patch):
    plant(bug_patch)
    catch(shows, lambda seed: any("the limit is 10 s" in text for text in stall_seeds.run_any(seed).violations))


@slow
@pytest.mark.parametrize(("plant", "scenario"), planted_stalls.SCENARIOS)
def test_a_scenario_catches_a_planted_bug(plant, scenario, bug_patch):
    plant(bug_patch)
    with pytest.raises(AssertionError):
        run(scenario)
