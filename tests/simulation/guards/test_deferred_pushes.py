"""A peer that nobody waits for gets a guarded run's steps later, in one message, and nothing is slower for it."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.guards.stepping import STEPS, count_messages, keeper_of_a, seconds_of_work, voters

from actonce import CallableSink
from actonce.guards.keepers import ASK_ALL_S
from actonce.mesh.guarded_push import DEFER_S
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.messages import encode
from actonce_crdt import Note, pack_value

LATENCY_S = 0.015
"""Above a few round trips and commits of the simulator, and below `DEFER_S`."""


class Shop:
    """An order takes a step, and then stands still until the test lets it post."""

    def __init__(self):
        self.agent = new_agent("shop")
        self.prices = []
        self.posts = []
        self.has_priced = asyncio.Event()
        self.has_posted = asyncio.Event()
        self.may_post = asyncio.Event()

        async def price():
            self.prices.append(len(self.prices))
            return self.prices[-1]

        async def publish(body, key):
            self.posts.append(body)
            self.has_posted.set()

        self.agent.sink("bank", CallableSink(publish))

        @self.agent.task("order")
        async def order(ctx, payload):
            await ctx.step("warm up", asyncio.sleep, 0)  # one update in each second asks every voter
            euros = await ctx.step("price", price)
            self.has_priced.set()
            await self.may_post.wait()
            await ctx.post("bank", euros)
            return euros

    async def begin_order(self):
        """Return once replica a has finished the step, with the peer for which it has deferred that."""
        self.lab = lab = Lab(self.agent, "abc", roster=tuple("abc"))
        lab.wait_s = 20.0
        await lab.form()
        await lab.sure(lambda: all(engine.electorate.votes for engine in lab.live()))
        await lab.lapse(ASK_ALL_S)
        self.owner = lab.engine("a")
        self.key = next(key for key in map(str, range(99)) if self.owner.claims.owns(f"order/{key}", "order"))
        self.outcome = asyncio.ensure_future(lab.outcome("order", None, self.key, "a"))
        await self.has_priced.wait()
        [name] = [name for name, session in self.owner.gossip.sessions.items() if session.deferred]
        assert not self.has_read_all(name)
        return name

    def has_read_all(self, name):
        ledger = self.owner.ledger
        return self.lab.engine(name).ledger.clock_of(ledger.client_id) == ledger.durable_clock


@pytest.mark.parametrize("names", ["abc", "abcde"])
def test_only_the_keepers_get_each_step_at_once(names):
    async def scenario():
        lab = await voters(names)
        sent = count_messages(lab)
        await seconds_of_work(lab, "counted")
        keepers = len(names) // 2
        others = len(names) - 1 - keepers
        assert keepers * STEPS <= sent["a", "GuardedAppend"] < keepers * (STEPS + 4) + others * STEPS / 2
        assert sum(count for (_, kind), count in sent.items() if kind == "Ack") < (len(names) - 1) * STEPS / 2

    run(scenario)


def test_a_deferred_step_arrives_although_nothing_follows_it():
    async def scenario():
        shop = Shop()
        name = await shop.begin_order()
        shop.owner.gossip.beat = lambda: None
        await asyncio.sleep(DEFER_S + 0.005)
        assert shop.has_read_all(name)
        shop.outcome.cancel()

    run(scenario)


def test_every_member_has_the_steps_when_an_effect_leaves():
    async def scenario():
        shop = Shop()
        name = await shop.begin_order()
        began = shop.lab.loop.time()
        shop.may_post.set()
        await shop.has_posted.wait()
        assert shop.lab.loop.time() - began < LATENCY_S
        labels = {step.name for step in shop.lab.engine(name).ledger.state.steps_of(f"order/{shop.key}")}
        assert "price" in labels
        assert await shop.outcome == (True, 0)

    run(scenario)


WAITS = {
    "a confirmed command": lambda engine, reply: engine.confirmations.when_read(reply),
    "a run": lambda engine, reply: engine.barrier.when_safe(*engine.executor.running.values(), reply),
}


@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize("after_s", [0.0, DEFER_S + 0.005], ids=["deferred", "sent without a reply"])
@pytest.mark.parametrize("is_planted", [False, True], ids=["as it is", "planted"])
def test_a_later_wait_for_all_members_does_not_last_until_a_heartbeat(wait, after_s, is_planted, monkeypatch):
    async def scenario():
        shop = Shop()
        await shop.begin_order()
        for engine in shop.lab.live():
            engine.gossip.beat = lambda: None
        await asyncio.sleep(after_s)
        if is_planted:
            monkeypatch.setattr(shop.owner.gossip.guarded_push, "_sessions", {})
        replies = []
        WAITS[wait](shop.owner, lambda: replies.append(True))
        await asyncio.sleep(LATENCY_S)
        shop.owner.confirmations.pump()
        assert bool(replies) is not is_planted
        shop.outcome.cancel()

    run(scenario)


def test_a_wait_for_any_peer_does_not_last_until_a_heartbeat():
    async def scenario():
        shop = Shop()
        await shop.begin_order()
        for engine in shop.lab.live():
            engine.gossip.beat = lambda: None
        [order] = shop.owner.executor.running.values()
        shop.owner.steps.write_note(order, Note.PATCHED, "a note that nobody waits for", pack_value(True))
        await asyncio.sleep(LATENCY_S)
        replies = []
        shop.owner.acknowledgements.when_kept(shop.owner.ledger.next_clock, lambda: replies.append(True))
        assert not replies
        await asyncio.sleep(LATENCY_S)
        assert replies
        shop.outcome.cancel()

    run(scenario)


@pytest.mark.parametrize("is_planted", [False, True], ids=["as it is", "planted"])
def test_a_heartbeat_never_tells_of_entries_that_were_not_sent(is_planted, monkeypatch):
    """The peer would count as behind, and could not act until it had asked for them."""
    if is_planted:
        monkeypatch.setattr(PeerSession, "send_heartbeat", lambda self, beat, is_periodic: self._send(encode(beat)))

    async def scenario():
        shop = Shop()
        name = await shop.begin_order()
        shop.owner.gossip.beat()
        await asyncio.sleep(0.005)
        assert (shop.owner.ledger.client_id in shop.lab.engine(name).membership.peers["a"].behind) is is_planted
        shop.outcome.cancel()

    run(scenario)


@pytest.mark.parametrize("fault", ["owner dies", "keeper dies", "owner leaves"])
def test_a_finished_step_survives_a_fault_while_it_is_deferred(fault):
    async def scenario():
        shop = Shop()
        name = await shop.begin_order()
        shop.outcome.cancel()
        if fault == "owner leaves":
            shop.owner.gossip.say_goodbye()
            await asyncio.sleep(0.005)
            assert shop.has_read_all(name)
        shop.lab.kill(keeper_of_a(shop.lab) if fault == "keeper dies" else "a")
        shop.may_post.set()
        assert await shop.lab.outcome("order", None, shop.key, name) == (True, 0)
        assert shop.prices == [0]
        assert shop.posts == [0]

    run(scenario)
