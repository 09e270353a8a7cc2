"""Replicas with one schedule, and what they posted."""

import asyncio
from collections import Counter
from datetime import datetime

import anyio
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import LAN, Settings
from actonce.engine.context import Context
from actonce.model.agent import Agent
from actonce.model.schedule import Missed, Overlap
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import EPOCH_S, SimWorld


class Clockwork(Lab):
    """Replicas with one schedule, whose handler works for a while and posts its slot."""

    def __init__(
        self,
        seed: int,
        names: str,
        line: str = "* * * * * *",
        *,
        tz: str = "UTC",
        missed: Missed = "once",
        overlap: Overlap = "allow",
        work_s: float = 0.0,
        settings: Settings = LAN,
    ) -> None:
        super().__init__(self._agent, names, settings, seed)
        self.line, self.tz, self.missed, self.overlap, self.work_s = line, tz, missed, overlap, work_s
        self.at_once = self.most_at_once = 0

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent = new_agent("kevin")
        agent.sink("room", FeedSink(feed, world))

        @agent.cron(self.line, name="tick", tz=self.tz, missed=self.missed, overlap=self.overlap)
        async def tick(ctx: Context, slot: dict[str, str]) -> str:
            await world.alive()
            self.at_once += 1
            self.most_at_once = max(self.most_at_once, self.at_once)
            try:
                await anyio.sleep(self.work_s)
                await world.alive()
                await ctx.post("room", slot["slot"])
            finally:
                self.at_once -= 1
            return slot["slot"]

        return agent

    async def at(self, second: float) -> None:
        await asyncio.sleep(max(0.0, second - self.loop.time()))

    async def rest(self) -> None:
        assert await self.done(), self.story()

    def slots(self) -> Counter[str]:
        """What was posted."""
        return Counter(str(post.body) for post in self.feed.posts)

    def lateness(self) -> list[float]:
        """Of each post after its slot, in true seconds."""
        return [post.at + EPOCH_S - datetime.fromisoformat(str(post.body)).timestamp() for post in self.feed.posts]
