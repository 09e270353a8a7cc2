"""Replicas of an agent with a guarded kind of task."""

from typing import Any

import anyio
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.ownership import Member, owner
from actonce.core.settings import LAN, Settings
from actonce.engine.context import Context
from actonce.model.agent import Agent, GuardName
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld


class Guarded(Lab):
    """Replicas of an agent with a guarded kind that fails until it is told not to, and a kind for delegation."""

    wait_s = 10.0

    def __init__(
        self, names: str, guard: GuardName = "available", settings: Settings = LAN, roster: tuple[str, ...] = ()
    ) -> None:
        super().__init__(self._agent, names, settings, roster=roster)
        self.guard, self.fails, self.kills, self.fails_after_s = guard, True, 0, 0.0

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent = new_agent("kevin", guard=self.guard)
        agent.sink("room", FeedSink(feed, world))

        @agent.task("tries", guard=self.guard, retries=0)
        async def tries(ctx: Context, payload: Any) -> str:
            await world.alive()
            if self.fails:
                await anyio.sleep(self.fails_after_s)
                raise ValueError("not yet")
            await anyio.sleep(0.2)
            await world.alive()
            await ctx.post("room", payload)
            return world.name

        @agent.task("thinks")
        async def thinks(ctx: Context, think_s: float) -> None:
            await world.alive()
            await anyio.sleep(think_s)
            await world.alive()

        @agent.task("kills")
        async def kills(ctx: Context, payload: Any) -> None:
            await world.alive()
            self.kills += 1
            world.kill()
            await world.alive()

        return agent

    async def over(self, task: str, timeout_s: float = 30.0) -> bool:
        def known() -> bool:
            states = [engine.ledger.state.tasks.get(task) for engine in self.live()]
            return all(state is not None and state.done is not None for state in states)

        return await self.until(known, timeout_s)


def first_of(task: str, names: str) -> str:
    first = owner(task, [Member(name, 1) for name in names], lambda member: True)
    assert first is not None
    return first.name
