"""Members and followers as simulated replicas, and the check that a scenario ends with."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine
from typing import Any

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import LAN, Settings
from actonce.engine.context import Context
from actonce.mesh.followers.overlay import ACTIVE_HARD_MAX, ACTIVE_MAX
from actonce.model.agent import Agent
from actonce.sim.checkers import SAFETY
from actonce.sim.cluster import simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld

MEMBERS = ("a", "b", "c")


def make_agent(world: SimWorld, feed: Feed) -> Agent:
    agent = new_agent("kevin")
    agent.sink("room", FeedSink(feed, world))
    agent.quota("llm", 10, "1m")
    agent.cron("*/5 * * * *", name="often")(tick)

    @agent.task("note")
    async def note(ctx: Context, payload: Any) -> None:
        ctx.memory.text("notes").insert(0, payload)

    @agent.task("reply")
    async def reply(ctx: Context, payload: Any) -> Any:
        await ctx.post("room", payload)
        return payload

    return agent


async def tick(ctx: Context, slot: Any) -> None:
    """Does nothing."""


class Flock(Lab):
    """Members and followers."""

    def __init__(self, seed: int, followers: int, members: tuple[str, ...] = MEMBERS, settings: Settings = LAN) -> None:
        self.followers = [f"f{index:03d}" for index in range(followers)]
        super().__init__(make_agent, [*members, *self.followers], settings, seed)
        self.members = members
        self.dice = random.Random(f"{seed}/flock test")
        for name in self.followers:
            self.nodes[name].follow = True
        self.keys: list[str] = []

    async def form(self) -> None:
        self.launch(self.members)
        await self.sure(lambda: self.all_see(len(self.members)), 10.0)
        await self.seat_voters()
        for name in self.followers:
            self.start(name)
            await asyncio.sleep(0.05)
        assert await self.until(self.linked, 20.0)

    def linked(self) -> bool:
        """Every follower had a word of a member."""
        live = [self.engine(name) for name in self.followers if self.is_up(name)]
        return all(engine.dissemination.in_touch and len(engine.dissemination.views.active) > 0 for engine in live)

    def ask(self, count: int = 1) -> None:
        for _ in range(count):
            key = f"k{len(self.keys)}"
            self.keys.append(key)
            for name in self.members:
                if self.is_up(name):
                    self.submit(name, "reply", key, key)

    async def check(self) -> None:
        """Everything was done once, all hold the same, nobody was anybody's member who is none, none wrote."""
        assert await self.until(self.converged, 30.0), self.states()
        assert await self.until(lambda: not any(e.claims.open for e in self.live() if not e.follow), 30.0)
        assert await self.until(self.converged, 30.0), self.states()
        assert sorted(self.feed.keys()) == sorted(f"reply/{key}/#1" for key in self.keys)
        assert [text for checker in SAFETY for text in checker(self)] == []
        assert self.failures == []
        self.check_apart()

    def check_apart(self) -> None:
        for engine in self.live():
            assert not set(engine.membership.peers) & set(self.followers)
            assert not set(engine.ledger.document.logs()) & set(self.followers)
            if engine.follow:
                assert engine.membership.settled is None
                assert not engine.gossip.sessions
            assert len(engine.dissemination.views.active) <= ACTIVE_HARD_MAX + ACTIVE_MAX

    def states(self) -> list[Any]:
        return [(e.me.name, e.ledger.document.entry_count, sorted(e.dissemination.views.active)) for e in self.live()]


def run(scenario: Callable[..., Coroutine[Any, Any, Any]], *args: Any) -> Any:
    return simulate(lambda: scenario(*args))
