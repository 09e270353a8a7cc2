"""With a tie-breaker, either of two replicas goes on alone, and never both."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest
from tests.runtime.harness import run
from tests.simulation.pairs import planted_ties
from tests.simulation.pairs.pairs import OTHER, Pair

from actonce.core.events import Event
from actonce.core.settings import LAN
from actonce.guards import roster
from actonce.guards.roster import BALLOT_MAX
from actonce.sim.elections import decided_before_acting, one_roster
from actonce.sim.feed import FeedSink

EITHER = pytest.mark.parametrize("name", "ab")


@EITHER
@pytest.mark.parametrize("how", ["kill", "pause", "isolate"])
@pytest.mark.promise("Either of two replicas may fail")
def test_the_pair_survives_the_failure_of_either_replica_and_then_that_of_the_other(how, name):
    async def scenario():
        pair = await Pair().arm("new" if name == "a" else "expect")
        for victim in (name, OTHER[name]):
            running = [f"{victim}-{number}" for number in range(4)]
            for order in running:
                pair.submit(victim, "pay", order, order)
            await asyncio.sleep(0.2)
            getattr(pair, how)(victim)
            await pair.sure(lambda: set(running) <= set(pair.payments()), 3.5)  # noqa: B023
            assert await pair.times_paid("ab" if how == "isolate" else OTHER[victim]) == 1
            {"kill": pair.start, "pause": pair.resume, "isolate": lambda _: pair.heal()}[how](victim)
            await pair.sure(pair.is_armed, 10)
        assert not pair.paid_twice()

    run(scenario)


def test_a_turn_makes_no_request_to_the_store():
    async def scenario():
        pair = await Pair().arm()
        pair.locks.down = True
        requests = []
        for engine in pair.live():
            engine.world.locks.get = engine.world.locks.put = lambda *request: requests.append(request)
        for number in range(50):
            pair.submit("a", "pay", number, str(number))
        await pair.sure(lambda: len(pair.payments()) == 50, 3)
        assert requests == []

    run(scenario)


def test_successive_failures_take_three_voters_down_to_one():
    async def scenario():
        mesh = await Pair("abc").open("expect")
        mesh.kill("c")
        await mesh.sure(mesh.is_armed, 20)
        mesh.kill("a")
        assert await mesh.times_paid("b") == 1
        mesh.start("a")
        mesh.start("c")
        await mesh.sure(lambda: mesh.voters("b") == "abc", 20)

    run(scenario)


@EITHER
def test_a_replica_that_has_lost_its_disk_is_replaced(name):
    async def scenario():
        pair = await Pair().arm()
        paid = await pair.order("ab")
        pair.kill(name)
        pair.wipe(name)
        pair.start(name)
        await asyncio.sleep(1)
        await pair.sure(pair.is_armed, 15)
        pair.kill(OTHER[name])
        await pair.repeat(paid, name, 5)
        assert await pair.times_paid(name) == 1
        assert not pair.paid_twice()

    run(scenario)


@EITHER
def test_after_a_power_cut_either_replica_can_start_alone(name):
    async def scenario():
        pair = await Pair().arm()
        pair.kill("a")
        pair.kill("b")
        pair.start(name)
        assert await pair.times_paid(name, 60) == 1

    run(scenario)


# Each scenario below shows one rule, and fails with the bug that removes it.


def has_bid(pair, name):
    electorate = pair.engine(name).electorate
    step = roster.own(pair.engine(name).ledger.state.rosters, electorate.version.number + 1, "accept", electorate.me)
    return step is not None and step.ballot[0] >= BALLOT_MAX


async def assert_only_one_side_pays(pair):
    assert await pair.times_paid("ab") == 1
    pair.heal()
    await asyncio.sleep(3)
    assert list(one_roster(pair)) == []


async def a_stale_replica_waits_although_the_store_forgets():
    pair = await Pair().arm()
    pair.kill("a")  # the armer
    paid = await pair.order("b")
    pair.kill("b")
    pair.locks.registers.clear()
    pair.start("a")
    await pair.repeat(paid, "a", 50)
    assert pair.payments()[paid] == 1
    assert "lacks the register" in pair.warnings("a")
    pair.start("b")
    await pair.sure(pair.is_armed, 15)


async def both_sides_of_a_cut_reach_the_store():
    pair = await Pair().arm()
    pair.locks.slow_s = {"a": 0.3, "b": 0.3}  # so both read the open register before either writes
    pair.isolate("a")
    await assert_only_one_side_pays(pair)


async def hand_over_and_lose_contact(pair):
    """a accepts a roster of b alone. b learns that it is decided, and a does not."""
    a, b = pair.engine("a"), pair.engine("b")
    write = a.electorate.write

    def cut_after_accept(step):
        write(step)
        if step.act == "accept":
            a.ledger.when_durable(lambda: pair.loop.call_later(0.02, pair.cut, "a", "b"))
            pair.cut("b", "a")

    a.electorate.write = cut_after_accept
    pair.locks.unreachable.add("b")
    a.electorate.remove("a", lambda _: None)
    await pair.sure(lambda: b.electorate.version.names == ("b",))


async def the_answer_to_a_win_comes_long_after_the_pair_has_met_again():
    pair = await Pair().arm()
    world = pair.world("a")
    put, answers = world.locks.put, []

    def hold_answer(key, value, expected, reply):
        put(key, value, expected, lambda answer: answers.append(partial(reply, answer)))

    world.locks.put = hold_answer
    pair.locks.unreachable.add("b")
    pair.isolate("a")
    await pair.sure(lambda: answers)
    pair.heal()
    pair.locks.end_faults()
    await asyncio.sleep(3)
    await pair.sure(lambda: pair.voters("a") == "ab" and pair.engine("a").electorate.is_stable)
    await hand_over_and_lose_contact(pair)
    world.guard(answers.pop())
    await asyncio.sleep(1)
    assert pair.voters("a") != "a"


async def a_voter_is_cut_off_while_it_hands_over():
    pair = await Pair().arm()
    await hand_over_and_lose_contact(pair)
    await asyncio.sleep(5)
    assert pair.voters("a") != "a"


async def two_bidders_meet_while_the_store_is_down():
    pair = await Pair().arm()
    for engine in pair.live():
        engine.world.locks.put = lambda *request: None
    pair.isolate("a")
    await pair.sure(lambda: has_bid(pair, "a") and has_bid(pair, "b"))
    pair.heal()
    assert await pair.times_paid("ab") == 1


class SlowlyConnecting(FeedSink):
    async def publish(self, body, key, fence, gate):
        await asyncio.sleep(5 if self._world.name == "b" else 0)
        return await super().publish(body, key, fence, gate)


class PairWithALaptop(Pair):
    """b may act for much longer after an answer than a may, and takes long to reach the bank."""

    def start(self, name, *, new=False):
        self.settings = replace(LAN, contact_window_s=8.0, suspicion_s=8.0, grace_s=4.0) if name == "b" else LAN
        return super().start(name, new=new)

    def agent_on(self, world, feed):
        agent = super().agent_on(world, feed)
        agent.sinks["bank"] = SlowlyConnecting(feed, world)
        return agent


async def the_loser_may_still_be_sending():
    pair = await PairWithALaptop().open("expect")
    await pair.sure(pair.is_armed, 30)
    for number in range(6):
        pair.submit("a", "pay", number, str(number))
    await asyncio.sleep(0.6)
    assert pair.engine("b").executor.running
    pair.isolate("b")
    await pair.sure(lambda: pair.voters("a") == "a", 5)
    # Ownership waits for b too, and would hide a fault of the guard. So a claims b's tasks as soon as it has won.
    a = pair.engine("a")
    for task in list(a.claims.open):
        a.claims._take(task, "pay", a.ledger.task(task))
    await asyncio.sleep(20)
    assert len(pair.payments()) == 6
    assert list(decided_before_acting(pair)) == []
    assert not pair.paid_twice()


async def a_returning_replica_lacks_large_values():
    pair = await Pair(settings=replace(LAN, inline_bytes_max=8)).arm()
    pair.isolate("b")
    pair.locks.unreachable.add("b")
    await pair.order("a")
    pair.submit("a", "pay", "a large order that only a has", "large")
    await asyncio.sleep(2)
    gossip = pair.engine("a").gossip
    serving, gossip.blob_message = gossip.blob_message, Event()  # a answers no request for a blob
    pair.locks.end_faults()
    pair.heal()
    await asyncio.sleep(4.5)
    assert pair.is_formed()
    assert pair.voters("a") == "a"
    gossip.blob_message = serving
    await pair.sure(pair.is_armed, 30)


class FencedPair(Pair):
    """b stands in for release 0.9.0, in which a fenced task asked no voter, until it is upgraded."""

    def agent_on(self, world, feed):
        self.guard = "available" if self.nodes[world.name].version < 8 else "fenced"
        return super().agent_on(world, feed)


async def a_fenced_mesh_is_cut_during_its_upgrade():
    pair = FencedPair()
    pair.nodes["a"].version = pair.nodes["b"].version = 7
    await pair.open()
    await pair.leave("a")
    pair.nodes["a"].version = 8
    pair.start("a")
    await asyncio.sleep(8)
    pair.isolate("a")
    assert await pair.times_paid("ab") == 1
    assert "b may still use the locks" in pair.warnings("a")
    pair.heal()
    await asyncio.sleep(3)
    await pair.leave("b")
    pair.nodes["b"].version = 8
    pair.start("b")
    await pair.sure(pair.is_armed, 20)
    assert await pair.times_paid("ab") == 1
    assert not pair.paid_twice()


RULES = [
    (a_stale_replica_waits_although_the_store_forgets, planted_ties.missing_register_can_be_won),
    (a_stale_replica_waits_although_the_store_forgets, planted_ties.version_is_armed_again),
    (both_sides_of_a_cut_reach_the_store, planted_ties.the_write_is_not_conditional),
    (the_answer_to_a_win_comes_long_after_the_pair_has_met_again, planted_ties.no_bid_before_the_write),
    (a_voter_is_cut_off_while_it_hands_over, planted_ties.bids_for_itself_whatever_it_accepted),
    (two_bidders_meet_while_the_store_is_down, planted_ties.only_the_store_ends_a_bid),
    (the_loser_may_still_be_sending, planted_ties.losers_lease_is_not_awaited),
    (a_returning_replica_lacks_large_values, planted_ties.vote_does_not_wait_for_blobs),
    (a_fenced_mesh_is_cut_during_its_upgrade, planted_ties.fenced_kinds_do_not_wait),
]


@pytest.mark.parametrize("scenario", dict(RULES), ids=lambda scenario: scenario.__name__)
def test_the_rule_holds(scenario):
    run(scenario)


@pytest.mark.parametrize(("scenario", "plant"), RULES, ids=lambda function: function.__name__)
def test_its_planted_bug_is_caught(scenario, plant, bug_patch):
    plant(bug_patch)
    with pytest.raises(AssertionError):
        run(scenario)
