"""A mesh of simulated replicas whose handlers write down when they ran, and the check that a scenario ends with."""

from __future__ import annotations

import itertools
import random
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import anyio
from tests.agents import new_agent
from tests.runtime.harness import SETTLE_S, Lab, dice

from actonce.core.on_doubt import OnDoubt
from actonce.core.ownership import owner
from actonce.core.settings import LAN, Settings
from actonce.engine.context import Context
from actonce.model.agent import Agent
from actonce.sim.archive_checkers import whole_state
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld
from actonce.tasks.poison.deaths import DEATHS_MAX

GIVEN_UP_S = LAN.suspicion_s + LAN.grace_s
"""Silence after which the others take a replica's tasks over."""


@dataclass(frozen=True, slots=True)
class Started:
    """One attempt of a handler."""

    task: str
    replica: str
    pid: int
    at: float
    attempt: int


@dataclass(slots=True)
class Plan:
    """What the handlers of a mesh do. Durations are seconds."""

    work_s: tuple[float, float] = (0.0, 0.1)
    """Before the one post of a task."""
    posts: int = 1
    on_doubt: OnDoubt = "pause"
    make_sink: Callable[[Feed, SimWorld], FeedSink] = FeedSink


class Mesh(Lab):
    """Its agent has one kind of task, `reply`, which works for a while and posts its payload."""

    wait_s = SETTLE_S

    def __init__(self, seed: int, names: Sequence[str], plan: Plan | None = None, settings: Settings = LAN) -> None:
        super().__init__(self._agent, list(names), settings, seed)
        self.plan = plan or Plan()
        self.started: list[Started] = []
        self.ended: list[Started] = []
        self.needless: list[str] = []
        """Handlers that were started although a live replica knew the outcome.

        Wrong, unless the mesh is cut or a replica that died has come back: it may bring an outcome that nobody read.
        """

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent, plan = new_agent("kevin"), self.plan
        agent.sink("room", plan.make_sink(feed, world))

        @agent.task("reply", on_doubt=plan.on_doubt)
        async def reply(ctx: Context, payload: Any) -> Any:
            await world.alive()
            start = Started(ctx.task, world.name, world.process.pid, self.loop.time(), ctx.attempt)
            self.started.append(start)
            self.needless += [f"{start}: {name} knows the outcome" for name in self.knows_outcome(ctx.task)]
            await anyio.sleep(world.rng.uniform(*plan.work_s))
            await world.alive()
            for post in range(plan.posts):
                await ctx.post("room", {"re": payload, "post": post})
            self.ended.append(start)
            return payload

        return agent

    def ask(self, key: str, *names: str) -> None:
        """The same message reaches these replicas (all, when none is named) at the same time."""
        for name in names or self.names:
            self.submit(name, "reply", key, key)

    def dice(self, part: str) -> random.Random:
        """Randomness of a scenario itself, apart from that of its mesh."""
        return dice(self.seed, part)

    def owner(self, key: str) -> str:
        """Who answers the message with this key while all are there."""
        first = owner(f"reply/{key}", [engine.me for engine in self.live()], lambda name: True)
        assert first is not None
        return first.name

    def key_of(self, name: str, *, nth: int = 0) -> str:
        """The key of a message that this replica will answer while all are there."""
        keys = (f"for-{name}-{index}" for index in range(10_000))
        return next(itertools.islice((key for key in keys if self.owner(key) == name), nth, None))

    def runs(self) -> Counter[str]:
        """How often the handler of each task was started."""
        return Counter(start.task for start in self.started)

    def story(self) -> str:
        again = [str(start) for start in self.started if self.runs()[start.task] > 1]
        return "\n".join([super().story(), *again])

    async def quarantine(self, keys: Sequence[str]) -> list[str]:
        """Of these messages those that were set aside, by rule, though innocent: three kills met their claims."""
        assert await self.quiet(), self.story()
        states = whole_state(self.live()[0]).tasks
        aside = [key for key in keys if (done := states[f"reply/{key}"].done) is not None and done.how == "aside"]
        assert all(states[f"reply/{key}"].deaths >= DEATHS_MAX for key in aside), self.story()
        return aside

    async def check_once(self, keys: Mapping[str, None] | Sequence[str], aside: Sequence[str] = ()) -> None:
        """Every one of these messages was answered, once. One that was set aside may have no answer."""
        assert await self.quiet(), self.story()
        posted = self.feed.keys()
        keys = [key for key in keys if key not in aside or f"reply/{key}/#1" in posted]
        assert not self.failures, self.story()
        assert sorted(self.feed.keys()) == sorted(f"reply/{key}/#1" for key in keys), self.story()
