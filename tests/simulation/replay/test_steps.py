"""Steps: a finished one never runs again, whoever dies; a handler goes on after the last one."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from functools import partial
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, run
from tests.simulation.planted import only

from actonce.engine.context import Context, SyncContext
from actonce.features.steps.api import StepRunner
from actonce.model.agent import Agent
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.plan import Mix
from actonce.sim.run import Scenario, Work, run_seed
from actonce.sim.world import SimWorld
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce_crdt import Json

STEPS = ["read", "plan", "draft", "check", "send"]
MODEL_S = 0.05
"""How long a call of the model takes."""


def stepwise_agent(world: SimWorld, feed: Feed) -> Agent:
    """Calls a model in each of its steps, two of them at once, and posts after each."""
    agent = new_agent("kevin")
    agent.sink("room", FeedSink(feed, world))

    async def model(prompt: str) -> str:
        await world.alive()
        await anyio.sleep(world.rng.uniform(0.0, 2 * MODEL_S))
        await world.alive()
        return f"{prompt} by {world.name}"

    @agent.task("write")
    async def write(ctx: Context, payload: Any) -> Any:
        said: list[Json] = []
        for name in STEPS[:3]:
            said.append(await ctx.step(name, model, name))
            await world.alive()
            await ctx.post("room", said[-1])
        said += await asyncio.gather(*(ctx.step(name, model, name) for name in STEPS[3:]))
        await world.alive()
        await ctx.post("room", said)
        return said

    @agent.task("plain")
    def plain(ctx: SyncContext, payload: Any) -> Any:
        return [ctx.step(name, str.upper, name) for name in STEPS]

    return agent


class Writers(Lab):
    """Replicas of the agent above."""

    def count(self, what: str) -> Counter[str]:  # type: ignore[override]
        """By label: how often that was seen of a step."""
        return Counter(str(event.facts[3]) for event in self.history.of(what))


async def killed_after_each_step(seed: int, names: str) -> Writers:
    """Whoever finishes a step is killed at that moment, and comes back a second later."""
    cluster, killed = Writers(stepwise_agent, names, seed=seed), set[str]()
    await cluster.meet()
    cluster.submit(names[0], "write", None, "k")
    watched = 0
    while len(killed) < len(STEPS) and cluster.loop.time() < 60.0:
        await asyncio.sleep(0)
        events = [event for event in cluster.history.events[watched:] if event.what == "step finished"]
        watched = len(cluster.history.events)
        for event in events:
            if event.facts[3] not in killed:
                killed.add(str(event.facts[3]))
                name = str(event.facts[0])
                cluster.kill(name)
                cluster.loop.call_later(1.0, partial(cluster.start, name))
                break
        if not events:
            await asyncio.sleep(0.001)
    assert killed == set(STEPS)
    await asyncio.sleep(1.5)
    assert await cluster.done()
    return cluster


@pytest.mark.parametrize("names", ["ab", "abc", "abcde"])
@pytest.mark.seeds(quick=[0], soak=range(1, 5))
@pytest.mark.draws_modes
def test_killed_after_each_step_no_finished_step_runs_again(seed: int, names: str) -> None:
    cluster = run(killed_after_each_step, seed, names)
    assert broken(cluster) == []
    begun = cluster.count("step begun")
    assert {name: begun[name] for name in STEPS[:3]} == dict.fromkeys(STEPS[:3], 1), (seed, begun)
    # The last two run at once: the one that was under way when the other was finished is cut off, and runs again.
    assert all(1 <= begun[name] <= 2 for name in STEPS[3:])
    assert sorted(cluster.feed.keys()) == [f"write/k/#{n}" for n in range(1, 5)]


CRASHES = Scenario(
    replicas=(2, 4),
    seconds=8.0,
    tasks=40,
    mix=only((0.1, 0.6), Mix(down_s=(0.0, 1.0)), Crash=3, SlowDisk=1, DropLink=1),
    delay_s=(0.001, 0.05),
    work=(Work("write", lambda number: None), Work("plain", lambda number: None)),
)
MIXED = Scenario(replicas=(3, 5), seconds=15.0, tasks=40, work=CRASHES.work)


@pytest.mark.seeds(slow=[1], soak=range(2, 7))
@pytest.mark.parametrize("scenario", [CRASHES, MIXED], ids=["crashes", "mixed"])
@pytest.mark.draws_modes
def test_steps_on_bad_days(scenario: Scenario, seed: int) -> None:
    outcome = run_seed(seed, scenario, stepwise_agent)
    assert outcome.violations == [], outcome.plan


def recorded_before_it_ran(patch: pytest.MonkeyPatch) -> None:
    """The step is remembered when it begins, so that a crash leaves a result that nobody computed."""
    known = StepRunner.known

    async def hasty(self: StepRunner, step: Any) -> Any:
        found = await known(self, step)
        if found is None:
            await self.services.wait(partial(self.services.steps.finish, self.run, step.label, step.before, b"\xc0"))
        return found

    patch.setattr(StepRunner, "known", hasty)


def not_acknowledged(patch: pytest.MonkeyPatch) -> None:
    """A step counts as finished at once."""
    patch.setattr(ReplicationBarrier, "when_safe_nearby", lambda self, run, reply: reply())


def on_own_disk_only(patch: pytest.MonkeyPatch) -> None:
    """A step counts as finished when it is on the disk here: no other replica need know of it."""
    patch.setattr(ReplicationBarrier, "when_safe_nearby", lambda self, run, reply: self._ledger.when_durable(reply))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "shows", "says"),
    [
        (recorded_before_it_ran, 2, "where it never ran"),
        (not_acknowledged, 4, "step '.*' began on"),
        pytest.param(on_own_disk_only, 3, "step '.*' began on", marks=pytest.mark.modes(guard="available")),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_planted_fault_is_found(fault, shows, says, catch, bug_patch):
    fault(bug_patch)
    catch(shows, lambda seed: any(re.search(says, text) for text in run_seed(seed, CRASHES, stepwise_agent).violations))
