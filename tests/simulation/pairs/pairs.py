"""A shop on a server and a backup with a tie-breaker, judged by what its bank has received."""

import asyncio

from tests.simulation.roster.shops import Shop

from actonce.core.settings import LAN
from actonce.facade.status import elections, pairs, reporting

OTHER = {"a": "b", "b": "a"}


class Pair(Shop):
    """The replicas in `without_lock` start without the tie-breaker."""

    def __init__(self, names="ab", *, seed=1, settings=LAN):
        super().__init__(names, seed=seed, settings=settings)
        self.without_lock = set()
        self.locks.slow_share = 0.0

    def agent_on(self, world, feed):
        agent = super().agent_on(world, feed)
        if world.name not in self.without_lock:
            agent.lock("etcd://simulated/shop")  # the simulator puts its own store behind any URL
        return agent

    async def arm(self, how="expect"):
        await self.open(how)
        await self.sure(self.is_armed, 15)
        return self

    def is_armed(self):
        """Whether both replicas tell their operator that the pair can lose either."""
        live = self.live()
        return len(live) == 2 and all(pairs.is_armed(one) and not elections.indispensable(one) for one in live)

    def warnings(self, name):
        return " ".join(reporting.degraded(self.engine(name)))

    def paid_twice(self):
        return sorted(order for order, times in self.payments().items() if times > 1)

    async def repeat(self, order, at, seconds):
        """Give a paid order to a replica again and again, as a source does that has seen no acknowledgement."""
        for _ in range(seconds):
            self.submit(at, "pay", order, order)
            await asyncio.sleep(1)
