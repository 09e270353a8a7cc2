"""A simulated fleet whose machines are replaced under fresh names, as an orchestrator does it."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import anyio
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.errors import raise_if_error
from actonce.core.settings import LAN
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.sim.cluster import Node
from actonce.sim.disk import Disk
from actonce.sim.elections import ELECTIONS
from actonce.sim.feed import FeedSink
from actonce.sim.limit_checkers import PermitMonitor, limits_kept

LIMIT = 60
WINDOW_S = 2.0
RECLAIM_S = 4.0
RESOURCE = "llm/requests"


class Fleet(Lab):
    """Replicas on separate hosts. `pay` calls a provider under a quota, and posts once."""

    wait_s = 40.0

    def __init__(self, seed=1, *, guard="majority", reclaim=RECLAIM_S, roster=(), **settings):
        super().__init__(self._agent, (), replace(LAN, **settings), seed, roster=tuple(roster))
        self.guard = guard
        self.reclaim = reclaim
        self.on_doubt = "pause"
        self.sink = FeedSink
        self.one_host = False
        self.paid = 0

    def _agent(self, world, feed):
        # Only an agent without the guard has quotas without a lease. Its task may still have the guard.
        agent = new_agent("kevin", guard="available" if self.reclaim is None else self.guard)
        agent.sink("room", self.sink(feed, world))
        agent.quota("llm", LIMIT, WINDOW_S, flight=0.5, reclaim=self.reclaim)

        @agent.task("pay", guard=self.guard, on_doubt=self.on_doubt)
        async def pay(ctx, number):
            async with ctx.quota("llm"):
                await feed.provider.call(world, "llm", requests=1)
            await ctx.post("room", number)

        return agent

    def add(self, name, **options):
        """Start a replica on an empty disk. The first one founds the mesh."""
        is_first = not self.nodes
        join = tuple(self.running()) or (name,)
        self.nodes[name] = Node(name, Disk(self._rng(f"disk/{name}")), join=join, **options)
        return self.start(name, new=is_first)

    async def form(self, names="abc"):
        for name in names:
            self.add(name)
        await self.sure(lambda: self.all_see(len(names)))
        await self.sure(lambda: all(map(self.is_ready, names)))
        return self

    def monitor_permits(self):
        self._monitor = self.loop.create_task(PermitMonitor(self).run())

    def story(self):
        return str([(name, self.warnings(name)) for name in self.running()])

    def running(self):
        return [engine.me.name for engine in self.live()]

    def is_ready(self, name):
        return Queries(self.engine(name)).is_ready()

    def warnings(self, name):
        return Queries(self.engine(name)).warnings()

    def voters(self, at=None):
        version = self.engine(at or self.running()[0]).electorate.version
        return list(version.names) if version is not None else []

    def permits(self, *names):
        """What these replicas, or all live ones, hold by their own count."""
        return sum(self.engine(name).quotas.resource_states[RESOURCE].account.held for name in names or self.running())

    def pay(self, at):
        self.paid += 1
        self.submit(at, "pay", self.paid, f"m{self.paid}")

    async def paid_once(self):
        """Wait for the post of every task so far."""
        await self.sure(lambda: len(set(self.feed.keys())) == self.paid)
        assert set(Counter(self.feed.keys()).values()) == {1}

    async def stop(self, name, *, kill):
        if kill:
            self.kill(name)
        else:
            await self.leave(name)

    async def replace(self, old, new, *, kill, surge):
        """One step of a rollout. It ends the moment that the new replica is ready and the old one has exited."""
        if not surge:
            await self.stop(old, kill=kill)
        self.add(new)
        await self.sure(lambda: self.is_ready(new))
        if surge:
            await self.stop(old, kill=kill)

    async def roll(self, count, *, kill_every=2, surge=False):
        """Replace the oldest replica so many times, with a task before each."""
        for _ in range(count):
            number = len(self.nodes)
            oldest, *_, newest = (name for name in self.nodes if name in self.running())
            self.pay(newest)
            await anyio.sleep(0.02)
            await self.replace(oldest, f"n{number:02}", kill=number % kill_every == 0, surge=surge)

    def violations(self):
        return [*self.failures, *(text for checker in (*ELECTIONS, limits_kept) for text in checker(self))]


SHARE = LIMIT // 3


async def fleet_of(**options):
    fleet = await Fleet(**{"reclaim": None, **options}).form()
    await fleet.sure(lambda: all(fleet.permits(name) == SHARE for name in "abc"))
    return fleet


async def retire(fleet, name, at="a", *, stopped=True):
    replies = []
    Commands(fleet.engine(at)).retire_replica(name, replies.append, stopped=stopped)
    await fleet.sure(lambda: bool(replies))
    return raise_if_error(replies[0])
