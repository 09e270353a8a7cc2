"""Searches for a fault of the tie-breaker: a pair takes orders under kills, freezes, cuts, wiped disks and outages.

    python -m tests.simulation.pairs.storm 1 500    # seeds 1 to 500

Half of the faults are aimed: they strike right after a replica has written a roster entry, or the store a register. The
bank must see each order once. Once all faults have ended, every order must be paid, and the pair must be armed again.
"""

import asyncio
import logging
import sys
from collections import Counter
from contextlib import suppress
from dataclasses import replace

from tests.runtime.harness import dice, run
from tests.simulation.pairs.pairs import Pair

from actonce.core.settings import LAN
from actonce.guards.roster import BALLOT_MAX
from actonce.sim.elections import ELECTIONS
from actonce.sim.feed import FeedSink
from actonce.sim.locks import LockStore

SETTINGS = replace(
    LAN,
    tick_s=0.1,
    contact_window_s=0.35,
    suspicion_s=0.3,
    grace_s=0.1,
    voter_stable_after_s=0.4,
    voter_dead_after_s=1.0,
    start_alone_after_s=1.0,
)
"""Short times, since idle heartbeats cost CPU time."""
LONG_LEASES = replace(SETTINGS, contact_window_s=2.0, suspicion_s=2.0, grace_s=1.0)
CONNECT_S_MAX = 1.5
FAULTS = 24
ORDER_S = 0.7
SETTLE_S = 60.0
WEIGHTS = {
    "kill": 5,
    "freeze": 3,
    "cut": 5,
    "cut_one_way": 2,
    "leave": 2,
    "wipe": 1,
    "stop_store": 2,
    "hide_store": 2,
    "slow_store": 2,
    "wipe_store": 2,
    "swap": 2,
    "die_in_turn": 3,
    "die_handing_over": 2,
    "lose_store_at_bid": 2,
    "mend_one": 5,
    "mend_all": 8,
}
LASTS_S = {"die_in_turn": 5, "die_handing_over": 3, "lose_store_at_bid": 3}
"""The faults that have several parts."""


class WatchedStore(LockStore):
    """Reports each write."""

    def put(self, key, value, expected):
        revision = super().put(key, value, expected)
        self.on_write()
        return revision


class SlowlyConnecting(FeedSink):
    """Takes its time before the gate, so that a replica can lose a tie while it is about to send."""

    async def publish(self, body, key, fence, gate):
        await asyncio.sleep(self._world.rng.uniform(0.0, CONNECT_S_MAX))
        return await super().publish(body, key, fence, gate)


class Storm(Pair):
    def __init__(self, seed):
        self.rng = dice(seed, "storm")
        super().__init__("abc" if self.rng.random() < 0.2 else "ab", seed=seed, settings=SETTINGS)
        self.locks = WatchedStore(self._rng("locks"), lost_share=self.rng.choice((0.0, 0.0, 0.1)))
        self.locks.on_write = self.step_taken
        self.is_uneven = self.rng.random() < 0.25
        """Whether b has longer leases than a, and a winner claims all tasks at once. Only the guard then protects."""
        self.on_accept = None
        self.adopted = set()
        """The roster versions that any replica has taken for decided."""
        self.stepped = asyncio.Event()
        self.last_writer = "a"
        self.leaving = {}
        self.has_lost_data = False
        """Whether a disk or a register was lost that nothing else can replace, so that the mesh may wait for ever."""
        self.has_wiped_disk = False
        self.log = []
        self.counts = Counter()

    def agent_on(self, world, feed):
        agent = super().agent_on(world, feed)
        if self.is_uneven:
            agent.sinks["bank"] = SlowlyConnecting(feed, world)
        return agent

    def start(self, name, *, new=False):
        self.settings = LONG_LEASES if self.is_uneven and name == "b" else SETTINGS
        engine = super().start(name, new=new)
        write = engine.electorate.write
        impose = engine.electorate.impose

        def watched_write(step):
            write(step)
            self.last_writer = name
            self.step_taken()
            if step.act == "accept" and self.on_accept is not None:
                self.on_accept(name, step)

        def counted_impose(version):
            self.counts["ties broken"] += 1
            impose(version)
            if self.is_uneven:
                engine.world.call_later(0.01, lambda: claim_all(engine))

        engine.ledger.changed.subscribe(lambda keys: self.adopted.add(engine.electorate.version))
        engine.electorate.write = watched_write
        engine.electorate.impose = counted_impose
        return engine

    def step_taken(self):
        self.stepped.set()

    # Faults

    def peers_of(self, name):
        return [other for other in self.names if other != name]

    def is_awake(self, name):
        return self.is_up(name) and not self.world(name).paused

    def do_kill(self, name):
        self.kill(name)

    def do_freeze(self, name):
        if self.is_awake(name):
            self.pause(name, suspend=self.rng.random() < 0.3)

    def do_cut(self, name):
        self.isolate(name)

    def do_cut_one_way(self, name):
        self.isolate(name, both_ways=False)

    def do_leave(self, name):
        if self.is_awake(name) and not self.is_leaving(name):
            self.leaving[name] = self.loop.create_task(self.leave(name))

    def is_leaving(self, name):
        return name in self.leaving and not self.leaving[name].done()

    def do_wipe(self, name):
        """The pair promises to survive this while it says that it is armed. At any other time it must at least wait."""
        if self.has_lost_data or len(self.names) > 2:
            return
        is_calm = not self.network.cuts and not self.leaving and all(map(self.is_awake, self.names))
        is_promised = is_calm and self.is_armed() and self.are_registers_open()
        if self.has_wiped_disk and not is_promised:  # two empty disks would rightly begin a new mesh
            return
        self.has_lost_data = not is_promised
        self.has_wiped_disk = True
        self.kill(name)
        self.wipe(name)

    def are_registers_open(self):
        engine = self.engine("a")
        register = self.locks.get(engine.pairing.tie_breaker.key_of(engine.electorate.version))
        return register is not None and register.value == b"open"

    def do_stop_store(self, name):
        self.locks.down = True

    def do_hide_store(self, name):
        self.locks.unreachable.add(name)

    def do_slow_store(self, name):
        self.locks.slow_s[name] = self.rng.uniform(0.2, 2.5)

    def do_wipe_store(self, name):
        self.has_lost_data |= self.has_wiped_disk  # the survivor may not have used its register yet
        self.locks.registers.clear()

    def do_swap(self, name):
        """One replica dies, and the others return. They may know less than it did."""
        self.kill(name)
        for other in self.peers_of(name):
            self.do_mend_one(other)

    def do_die_in_turn(self, name):
        """A replica dies, and the next one works without it. Then that dies too, and the first returns."""
        self.kill(name)
        if self.rng.random() < 0.5:
            self.loop.call_later(2.4, self.do_wipe_store, name)
        self.loop.call_later(2.5, self.do_swap, self.peers_of(name)[0])

    def do_die_handing_over(self, name):
        """A replica that leaves dies just as its acceptance has got out. It restarts without its peers."""

        def restart_alone():
            self.kill(name)
            self.isolate(name)
            self.loop.call_later(0.1, self.do_mend_one, name)

        def on_accept(author, step):
            if author == name:
                self.on_accept = None
                for other in self.peers_of(name):
                    self.do_hide_store(other)
                    self.cut(other, name)
                self.loop.call_later(0.02, restart_alone)

        self.on_accept = on_accept
        self.do_leave(name)

    def do_lose_store_at_bid(self, name):
        def on_accept(author, step):
            if step.ballot[0] >= BALLOT_MAX:
                self.on_accept = None
                self.locks.down = True

        self.on_accept = on_accept
        self.isolate(name)

    def do_mend_one(self, name):
        if not self.is_up(name):
            if not self.is_leaving(name):
                self.leaving.pop(name, None)
                self.start(name)
        elif self.world(name).paused:
            self.resume(name)

    def do_mend_all(self, name):
        self.on_accept = None
        self.heal()
        for each in self.names:
            self.do_mend_one(each)

    # The run

    async def await_next_fault(self):
        """Return the replica that the next fault strikes."""
        is_aimed = self.rng.random() < 0.5
        if is_aimed:
            with suppress(TimeoutError):
                async with asyncio.timeout(3.0):
                    for _ in range(self.rng.choice((1, 1, 2, 3, 5))):
                        self.stepped.clear()
                        await self.stepped.wait()
            await asyncio.sleep(self.rng.choice((0.0, 0.001, 0.003, 0.01, 0.03)))
        else:
            await asyncio.sleep(self.rng.choice((0.0, 0.3, 1.0, 2.0, 3.0)) * self.rng.random() * 2)
        return self.last_writer if is_aimed and self.rng.random() < 0.5 else self.rng.choice(self.names)

    async def send_orders(self):
        """Send new orders, and repeat recent ones, so that a replica that lacks a payment would make it again."""
        while True:
            self.orders.append(f"order-{len(self.orders)}")
            for order in (self.orders[-1], *self.rng.choices(self.orders[-12:], k=2)):
                self.offer(order)
            await asyncio.sleep(ORDER_S)

    def offer(self, order):
        for name in filter(self.is_awake, self.names):
            self.submit(name, "pay", order, order)

    async def play(self):
        """Return the findings."""
        await self.open("expect")
        orders = self.loop.create_task(self.send_orders())
        for _ in range(FAULTS):
            name = await self.await_next_fault()
            (fault,) = self.rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
            self.log.append(f"{self.loop.time():.3f} {fault} {name}")
            self.counts[fault] += 1
            getattr(self, f"do_{fault}")(name)
            if fault == "mend_all":
                await self.after_mending()
            else:
                await asyncio.sleep(LASTS_S.get(fault, 0))
        await asyncio.sleep(3)
        orders.cancel()
        has_recovered = await self.recover()
        self.counts["payments"] = len(self.feed.posts)
        self.counts["runs that may wait for ever"] = self.has_lost_data
        findings = [*self.failures, *(f"{order} was paid twice" for order in self.paid_twice())]
        if not self.has_wiped_disk:  # these checkers read the entries, of which a wiped disk may have had the only copy
            findings += [finding for checker in ELECTIONS for finding in checker(self)]
        numbers = Counter(version.number for version in self.adopted if version is not None)
        findings += [f"roster {number} was adopted in two forms" for number, forms in numbers.items() if forms > 1]
        if not has_recovered and not self.has_lost_data:
            findings.append("all faults have ended, and the mesh has not recovered")
        return findings

    async def after_mending(self):
        """Replicas that are all in contact must be able to work, whatever the store does."""
        is_whole = all(map(self.is_awake, self.names)) and not self.leaving and not self.has_wiped_disk
        if is_whole and not await self.until(self.can_work, SETTLE_S):
            self.failures.append("all replicas are in contact, and wait for the store")
        if self.rng.random() < 0.8:
            self.locks.end_faults()
            await self.until(self.is_redundant, self.rng.choice((0.0, 5.0, 5.0)))

    def can_work(self):
        return all(engine.electorate.is_stable for engine in self.live())

    async def recover(self):
        """End the faults, those of the store last. Replicas that meet must not need it, unless a disk was lost."""
        self.do_mend_all("a")
        await asyncio.gather(*self.leaving.values())
        self.do_mend_all("a")
        self.locks.end_faults()
        self.locks.down = not self.has_wiped_disk
        limit_s = 10.0 if self.has_lost_data else SETTLE_S
        ends = self.loop.time() + limit_s
        while (unpaid := self.unpaid()) and self.loop.time() < ends:
            for order in sorted(unpaid):
                self.offer(order)
            await asyncio.sleep(1)
        self.locks.end_faults()
        return not unpaid and await self.until(self.is_redundant, limit_s)

    def unpaid(self):
        """An order with which three processes have died is rightly quarantined, and waits for an operator."""
        outcomes = {order: self.engine("a").ledger.task(f"pay/{order}").done for order in self.orders}
        quarantined = {order for order, done in outcomes.items() if done is not None and done.how == "aside"}
        return set(self.orders) - set(self.payments()) - quarantined

    def is_redundant(self):
        return self.is_armed() if len(self.names) == 2 else all(self.voters(one) == self.names for one in self.names)


def claim_all(engine):
    """Claim the open tasks at once. The wait for their owner's failover timeout would hide a fault of the guard."""
    for task in list(engine.claims.open):
        state = engine.ledger.task(task)
        if engine.me not in engine.claims.holders(state) and not engine.executor.has(task):
            engine.claims._take(task, "pay", state)


async def storm(seed):
    mesh = Storm(seed)
    findings = await mesh.play()
    story = "\n".join([*findings, *mesh.log, mesh.story()]) if findings else ""
    return story, mesh.counts


def main(first, count):
    logging.disable()
    totals = Counter()
    for seed in range(first, first + count):
        story, counts = run(storm, seed)
        totals.update(counts, seeds=1, findings=bool(story))
        if story:
            print(f"seed {seed}: {story if count == 1 else story.splitlines()[0]}", flush=True)
    print(", ".join(f"{number} {name}" for name, number in sorted(totals.items())))
    return bool(totals["findings"])


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2])))
