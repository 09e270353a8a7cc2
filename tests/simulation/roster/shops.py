"""A shop whose replicas get the guard by a deploy, judged by what its bank has received."""

import asyncio
from collections import Counter
from itertools import count

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import LAN
from actonce.sim.feed import FeedSink


class Shop(Lab):
    """Replicas on hosts of their own. Those in `unguarded` start as a plain agent of release 0.9.0 did."""

    guard = None
    """That of the other replicas, if it is not the default."""

    def __init__(self, names, *, unguarded="", seed=1, settings=LAN):
        super().__init__(self.agent_on, names, settings, seed)
        self.one_host = False
        self.unguarded = set(unguarded)
        self.orders = []
        self._numbers = count()

    def agent_on(self, world, feed):
        agent = new_agent("shop", guard="available" if world.name in self.unguarded else self.guard)
        agent.sink("bank", FeedSink(feed, world))

        @agent.task("pay")
        async def pay(ctx, order):
            await ctx.step("think", asyncio.sleep, 0.3)
            await world.alive()
            await ctx.post("bank", order)

        return agent

    async def open(self, how="new", traits=None):
        """Start the replicas with --new and --join, or with "expect" all with --bootstrap-expect."""
        for name in self.names:
            node = self.nodes[name]
            node.bootstrap_expect = len(self.names) if how == "expect" else None
            node.traits = (traits or {}).get(name, node.traits)
            self.start(name, new=how == "new" and name == self.names[0])
        await self.sure(self.is_formed)
        await asyncio.sleep(3)
        return self

    async def upgrade(self, names, *, kills=False):
        """Stop these replicas together, and start them with the guard."""
        for name in names if kills else ():
            self.kill(name)
        await asyncio.gather(*(self.leave(name) for name in names if self.is_up(name)))
        self.unguarded.difference_update(names)
        for name in names:
            self.start(name)

    def voters(self, name):
        version = self.engine(name).electorate.version
        return "" if version is None else "".join(version.names)

    def payments(self):
        return Counter(post.body for post in self.feed.posts)

    async def order(self, at, patience_s=10.0):
        """Give a new order to these replicas until it is paid, as clients would. Return it."""
        order = f"order-{next(self._numbers)}"
        self.orders.append(order)
        ends = self.loop.time() + patience_s
        while self.loop.time() < ends and not self.payments()[order]:
            for name in filter(self.is_up, at):
                self.submit(name, "pay", order, order)
            await asyncio.sleep(0.5)
        return order

    async def times_paid(self, at, patience_s=10.0):
        """Return how often a new order is paid."""
        order = await self.order(at, patience_s)
        await asyncio.sleep(3)
        return self.payments()[order]

    def keep_ordering(self):
        """Give orders to all replicas until the returned task is cancelled."""

        async def keep_ordering():
            async with asyncio.TaskGroup() as clients:
                while True:
                    clients.create_task(self.order(self.names, 120.0))
                    await asyncio.sleep(0.25)

        return self.loop.create_task(keep_ordering())
