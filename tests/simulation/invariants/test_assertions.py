"""Each invariant's assertion notices a bug in the code that decides on its act, and stays silent without the bug."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab
from tests.simulation import planted
from tests.simulation.guards import planted_majority

from actonce.core import invariants
from actonce.core.invariants import Invariant
from actonce.engine.engine import Engine
from actonce.guards import roster
from actonce.sim.cluster import simulate
from actonce.sim.feed import FeedSink
from actonce.storage.batching import Batch
from actonce.tasks.executor import Executor
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce.tasks.replication.confirmed import Confirmations


def make_agent(world, feed):
    agent = new_agent("shop")
    agent.sink("room", FeedSink(feed, world))

    @agent.task("order")
    async def order(ctx, item):
        price = await ctx.step("price", asyncio.sleep, 0.1, 12)
        await ctx.post("room", {"item": item, "price": price})

    return agent


async def orders_and_a_restart(lab):
    await lab.form()
    for number in range(6):
        lab.submit("a", "order", number, f"first-{number}")
    await lab.lapse(0.5)
    for number in range(6):
        lab.submit("a", "order", number, f"second-{number}")
    await lab.lapse(0.05)
    lab.restart("b")
    lab.submit("b", "order", 0, "turn", conversation="ann")
    await lab.lapse(1.0)


def violations(expected=None):
    """Return the invariants whose assertions fire in the scenario, which ends at the `expected` one."""
    found = set()

    async def scenario():
        lab = Lab(make_agent, "abc")
        work = asyncio.ensure_future(orders_and_a_restart(lab))
        await lab.until(lambda: expected in found or work.done(), 60.0)
        work.cancel()
        with suppress(asyncio.CancelledError):
            await work

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(invariants, "violated", lambda invariant, evidence: found.add(invariant))
        simulate(scenario)
    return found


def entry_written_twice(patch):
    take = Batch.take

    def repeat_the_last(self):
        entries = take(self)
        return entries + entries[-1:]

    patch.setattr(Batch, "take", repeat_the_last)


def resumes_its_tasks_at_the_start(patch):
    start = Engine.start

    def start_and_claim(self):
        start(self)
        for task in list(self.claims.open):
            self.claims._take(task, "order", self.ledger.task(task))

    patch.setattr(Engine, "start", start_and_claim)


def rivals_are_granted(patch):
    planted_majority.ownership_off(patch)
    planted_majority.voted_twice(patch)


def leases_are_ignored(patch):
    planted_majority.ownership_off(patch)
    planted_majority.lease_ignored_by_voters(patch)


def accepts_below_its_promise(patch):
    as_acceptor = roster.as_acceptor

    def in_a_lower_ballot(rosters, version, me):
        step = as_acceptor(rosters, version, me)
        return replace(step, ballot=(0, step.ballot[1])) if step and step.act == "accept" else step

    patch.setattr(roster, "as_acceptor", in_a_lower_ballot)


def step_does_not_wait(patch):
    patch.setattr(ReplicationBarrier, "when_safe_nearby", lambda self, run, reply: reply())


def effect_waits_only_for_the_disk(patch):
    patch.setattr(ReplicationBarrier, "when_replicated", lambda self, _, run, reply: self._ledger.when_durable(reply))


def proposal_does_not_wait(patch):
    patch.setattr(ReplicationBarrier, "when_committed", lambda self, run, reply, **_: reply())


def turn_does_not_wait(patch):
    patch.setattr(Confirmations, "may_write", lambda self: True)
    patch.setattr(Confirmations, "refusal", lambda self, kind: None)


def stale_timer_starts_an_attempt(patch):
    conclude = Executor._conclude

    def conclude_and_start_again(self, task, spec, epoch, *rest, **options):
        conclude(self, task, spec, epoch, *rest, **options)
        self._world.call_later(0.1, lambda: self._attempt(task, epoch, epoch))

    patch.setattr(Executor, "_conclude", conclude_and_start_again)


BUGS = {
    Invariant.DURABLE_BEFORE_GOSSIP: planted.gossip_before_journal,
    Invariant.LOGS_WITHOUT_GAPS: entry_written_twice,
    Invariant.ACKNOWLEDGED_IS_KEPT: planted.submit_not_on_disk,
    Invariant.ONE_OWNER: resumes_its_tasks_at_the_start,
    Invariant.ONE_CLAIMANT: rivals_are_granted,
    Invariant.HOLDER_STOPS_FIRST: leases_are_ignored,
    Invariant.ONE_ROSTER: accepts_below_its_promise,
    Invariant.STEP_IS_SAVED: step_does_not_wait,
    Invariant.INTENT_BEFORE_EFFECT: effect_waits_only_for_the_disk,
    Invariant.ONE_HISTORY: proposal_does_not_wait,
    Invariant.TURNS_IN_ORDER: turn_does_not_wait,
    Invariant.ENDED_STAYS_ENDED: stale_timer_starts_an_attempt,
}


def test_no_assertion_fires_without_a_bug():
    assert violations() == set()


@pytest.mark.engine_raises
@pytest.mark.parametrize("invariant", Invariant, ids=lambda invariant: invariant.name)
def test_a_planted_bug_trips_its_assertion(invariant, bug_patch):
    BUGS[invariant](bug_patch)
    assert invariant in violations(invariant)


@pytest.mark.engine_raises
def test_an_assertion_raises_before_the_effect_leaves(monkeypatch):
    effect_waits_only_for_the_disk(monkeypatch)

    async def scenario():
        lab = Lab(make_agent, "abc")
        await lab.form()
        lab.submit("a", "order", 1, "one")
        await lab.sure(lambda: bool(lab.failures))
        assert "invariant 9 (INTENT_BEFORE_EFFECT) would be violated" in lab.failures[0]
        assert not lab.feed.posts

    simulate(scenario)
