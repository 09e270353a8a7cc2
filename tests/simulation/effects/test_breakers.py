"""Sinks that do not answer for a while, in the simulator: who waits for them, and who does not. Virtual seconds."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken

import actonce.features.effects.endpoints
from actonce.core.breaker import BACKOFF_S_MAX, Breaker
from actonce.core.errors import SinkRefused
from actonce.core.settings import LAN
from actonce.core.sink import Sink
from actonce.engine.context import Context
from actonce.facade.status import reporting
from actonce.features.effects.endpoints import Endpoint
from actonce.model.agent import Agent
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld
from actonce.tasks.poison.deaths import DEATHS_MAX, WAITED_LONG_S
from actonce_crdt import Json

SECONDS = 8.0
"""For so long some of the sinks answer nobody, or not everybody."""
TASKS = 30
PROMPT_S = 1.0
"""A task whose sink answers is over after so long."""
LIMIT_S = 60.0
"""So long a service takes nothing, and says so."""


class Absent(FeedSink):
    """Refuses every connection for the first `SECONDS`."""

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        if self._world.loop.time() < SECONDS:
            await anyio.sleep(0.001)
            raise SinkRefused("nobody is there")
        return await super().publish(body, key, fence, gate)


class Sinks(Lab):
    """Kinds `ill` and `well`, each with a sink of its own name; `ill_at` says where the former does not answer."""

    def __init__(self, seed: int, ill_at: str) -> None:
        super().__init__(self._agent, "abc", seed=seed)
        self.ill_at = ill_at

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent = new_agent("kevin")
        agent.sink("well", FeedSink(feed, world))
        agent.sink("ill", (Absent if world.name in self.ill_at else FeedSink)(feed, world))

        async def work(ctx: Context, sink: str) -> Any:
            return await ctx.post(sink, ctx.task)

        for kind in ("ill", "well"):
            agent.task(kind, retries=99)(work)
        return agent

    async def play(self, drain_s: float) -> None:
        """Tasks of both kinds, all the time, and then so long for all to end."""
        await self.meet()
        dice = random.Random(f"breakers/{self.seed}")
        for number in range(TASKS):
            kind = ("ill", "well")[number % 2]
            self.submit(dice.choice("abc"), kind, kind, f"k{number}")
            await anyio.sleep(SECONDS / TASKS)
        await self.until(lambda: not any(e.claims.open for e in self.live()), drain_s)


def late(cluster: Cluster, is_well: Callable[[str, str], bool]) -> Iterator[str]:
    """Tasks whose sink answered all the time, where they ran, and that were not over at once."""
    asked = {str(event.facts[1]): event.at for event in cluster.history.of("acknowledged")}
    for event in cluster.history.of("end"):
        name, task = str(event.facts[0]), str(event.facts[1])
        if is_well(name, task) and event.at - asked.get(task, event.at) > PROMPT_S:
            yield f"{task}: over on {name} {event.at - asked[task]:.1f} s after it was submitted"


def played(seed: int, ill_at: str, drain_s: float = 2 * BACKOFF_S_MAX) -> list[str]:
    """What the checkers say; the last of them is `late`."""

    async def scenario() -> list[str]:
        cluster = Sinks(seed, ill_at)
        await cluster.play(drain_s)
        violations = broken(cluster)
        return [*violations, *late(cluster, lambda name, task: task.startswith("well/") or name not in ill_at)]

    return simulate(scenario)


ILL_AT = ["abc", "a"]


@pytest.mark.parametrize("ill_at", ILL_AT)
@pytest.mark.seeds(slow=[0])
def test_a_sink_that_is_gone_delays_nobody_elses_effects(seed: int, ill_at: str) -> None:
    assert played(seed, ill_at) == []


@pytest.mark.slow
@pytest.mark.parametrize("ill_at", ILL_AT)
def test_a_breaker_that_is_shared_is_found(ill_at: str, bug_patch: pytest.MonkeyPatch) -> None:
    """By all sinks, or by all replicas: tasks whose sink is well wait, too."""
    shared: dict[str, Breaker] = {}

    def endpoint(sink: Sink) -> Endpoint:
        assert isinstance(sink, FeedSink)
        what = sink._world.name if ill_at == "abc" else "all"
        return Endpoint(sink, shared.setdefault(what, Breaker()))

    bug_patch.setattr(actonce.features.effects.endpoints, "Endpoint", endpoint)
    assert any("well/" in text for text in played(0, ill_at, drain_s=3.0))


class Limited(FeedSink):
    """Its hour is used up, as of a provider: it says when the next one begins."""

    limit_s = LIMIT_S

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        left_s = self.limit_s - self._world.loop.time()
        if left_s > 0:
            raise SinkRefused("429", left_s)
        return await super().publish(body, key, fence, gate)


def agent_of(world: SimWorld, feed: Feed) -> Agent:
    agent = new_agent("kevin")
    agent.sink("limited", Limited(feed, world))
    agent.sink("well", FeedSink(feed, world))

    @agent.task("limited", retries=0, timeout=10.0)
    @agent.task("well", retries=0, timeout=10.0)
    async def work(ctx: Context, sink: str) -> Any:
        return await ctx.post(sink, ctx.task)

    return agent


def test_the_pause_that_a_sink_asks_for_takes_neither_time_nor_slots_of_handlers() -> None:
    """Without that, all that came in the meantime would be in the list of the dead."""

    async def scenario() -> None:
        cluster = Lab(agent_of, "ab", replace(LAN, slots=2))
        await cluster.meet()
        for number in range(12):
            cluster.submit("a", "limited", "limited", f"k{number}")
        await anyio.sleep(LIMIT_S / 2)
        told = [reporting.explain(engine, f"limited/k{number}") for engine in cluster.live() for number in range(12)]
        assert any("or for a sink" in str(story) for story in told)
        assert any("is backing off for 3" in str(story["waits"]) for story in told if story is not None)
        cluster.submit("a", "well", "well", "k")
        assert await cluster.until(lambda: len(cluster.feed.posts) == 1, PROMPT_S)
        assert await cluster.until(lambda: len(cluster.feed.posts) == 13, LIMIT_S)
        await cluster.until(lambda: not any(e.claims.open for e in cluster.live()), PROMPT_S)
        assert broken(cluster) == []

    simulate(scenario)


@pytest.mark.slow
def test_a_task_that_waits_long_for_its_sink_may_see_any_number_of_crashes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its handler does nothing meanwhile, so it has not killed them."""
    crashes, each_s = DEATHS_MAX + 2, WAITED_LONG_S + 10.0
    monkeypatch.setattr(Limited, "limit_s", (crashes + 1) * each_s)

    async def scenario() -> None:
        cluster = Lab(agent_of, "ab")
        await cluster.meet()
        cluster.submit("a", "limited", "limited", "k")
        for _ in range(crashes):
            await anyio.sleep(each_s)
            [holder] = [engine.me.name for engine in cluster.live() if engine.executor.running]
            cluster.kill(holder)
            cluster.start(holder)
        assert await cluster.until(lambda: len(cluster.feed.posts) == 1, 2 * each_s)

    simulate(scenario)
