"""What single rules promise must hold where they meet: guards and retries, guards and steps, delegation and waits."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import broken, run
from tests.simulation.guards.guarded import Guarded, first_of
from tests.simulation.planted import only

from actonce.core.placement import Traits
from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce.guards.majority import Majority
from actonce.model.agent import Agent, GuardName
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.plan import Burst, Mix, Partition, Plan
from actonce.sim.run import Run, Scenario, Work
from actonce.sim.world import SimWorld

STEPS = ("read", "draft", "send")


async def tried_again_by_another(guard: GuardName, timeout_s: float) -> bool:
    """A task fails on one replica, and its next owner is another one, while the first lives on."""
    roster = ("a", "b", "c") if guard == "majority" else ()
    cluster = Guarded("abcd", guard, roster=roster)
    key = next(f"k{n}" for n in range(1000) if first_of(f"tries/k{n}", "abcd") == "d")
    task = f"tries/{key}"
    await cluster.meet("abc")
    cluster.submit("a", "tries", "hello", key)
    assert await cluster.over(task)
    assert cluster.feed.posts == []
    cluster.fails = False
    cluster.start("d")
    await cluster.sure(lambda: cluster.all_see(4))
    await asyncio.sleep(1.0)
    cluster.engine("b").commands.retry(task, lambda word: None)
    if not await cluster.until(lambda: len(cluster.feed.posts) == 1, timeout_s):
        return False
    assert await cluster.over(task)
    assert cluster.feed.posts[0].replica == "d"
    await asyncio.sleep(1.0)
    assert broken(cluster) == []
    return True


@pytest.mark.parametrize("guard", ["available", "majority"])
def test_a_guarded_task_that_failed_is_tried_again_by_another(guard: GuardName) -> None:
    assert run(tried_again_by_another, guard, 10.0)


@pytest.mark.slow
def test_without_its_word_the_first_holder_keeps_a_reopened_task(bug_patch: pytest.MonkeyPatch) -> None:
    bug_patch.setattr(Majority, "_release_void", lambda self, task: None)
    assert not run(tried_again_by_another, "majority", 30.0)


def stepwise(guard: GuardName) -> Callable[[SimWorld, Feed], Agent]:
    """Three steps, a post after each."""

    def make_agent(world: SimWorld, feed: Feed) -> Agent:
        agent = new_agent("kevin", guard=guard)
        agent.sink("room", FeedSink(feed, world))

        async def model(prompt: str) -> str:
            await world.alive()
            await anyio.sleep(world.rng.uniform(0.0, 0.4))
            await world.alive()
            return f"{prompt} by {world.name}"

        @agent.task("write", guard=guard)
        async def write(ctx: Context, payload: Any) -> Any:
            for name in STEPS:
                await ctx.post("room", await ctx.step(name, model, name))
            return payload

        return agent

    return make_agent


SIDES = Mix(partition_s=(1.0, 5.0))
STEPWISE = Scenario(
    seconds=8.0,
    tasks=40,
    work=(Work("write", lambda number: number),),
    mix=only((0.3, 1.2), SIDES, Partition=3, Crash=2, Pause=1),
)


CUT: Plan = (Burst(1.0, 40), Partition(1.3, ("c",), 5.0))


async def run_again(seed: int, plan: Plan | None) -> list[str]:
    """Steps that began after they were finished, or were finished by two, and whatever the checkers say."""
    course = Run(seed, STEPWISE, stepwise("majority"), plan)
    outcome = await course.outcome()
    finished: dict[tuple[object, object], tuple[int, float]] = {}
    ran: set[tuple[object, ...]] = set()
    found = outcome.violations
    for event in course.cluster.history.events:
        if not event.what.startswith("step "):
            continue
        label = (event.facts[1], event.facts[3])
        # A process that has lost a task may get it back. It then replays another's result, under a new epoch.
        step_of_claim = (*label, event.pid, event.facts[2])
        first = finished.get(label)
        if event.what == "step ran":
            ran.add(step_of_claim)
        elif event.what == "step begun" and first is not None:
            found.append(f"{label} began again at {event.at}: finished at {first[1]}")
        elif event.what == "step finished" and step_of_claim in ran:
            if first is not None and first[0] != event.pid:
                found.append(f"{label} was finished again at {event.at}: first at {first[1]}")
            finished.setdefault(label, (event.pid, event.at))
    assert finished
    assert {task for task, _ in finished} >= set(course.cluster.acknowledged)
    return found


@pytest.mark.seeds(slow=[1, 689474371], soak=range(2, 7))
def test_under_majority_a_finished_step_is_never_run_again(seed: int) -> None:
    """Also not on the other side of a long partition: what was finished, whoever is granted the task has read."""
    assert run(run_again, seed, None) == []


@pytest.mark.slow
def test_steps_that_a_majority_need_not_keep_run_again(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(run_again, 1, CUT) == []
    monkeypatch.setattr(Majority, "kept", lambda self, run, clock, others: True)
    assert any(" again at " in text for text in run(run_again, 1, CUT))


def test_a_delegated_task_waits_for_what_it_comes_after() -> None:
    async def scenario() -> None:
        cluster = Guarded("abc", settings=replace(LAN, slots=2))
        cluster.nodes["a"].traits = Traits(weight=100)
        await cluster.meet("abc")
        for number in range(12):
            cluster.submit("a", "thinks", 0.3, f"k{number}")
            after = [f"thinks/k{number}"]
            cluster.submit("a", "thinks", 0.3, f"then{number}", after=after, delay=0.5, priority=number % 2)
        submitted = cluster.loop.time()
        assert await cluster.until(lambda: all(not engine.claims.open for engine in cluster.live()), 30.0)
        ends = {event.facts[1]: event.at for event in cluster.history.of("end")}
        begins = {str(event.facts[1]): event for event in cluster.history.of("begin")}
        for number in range(12):
            begin = begins[f"thinks/then{number}"]
            assert begin.at >= ends[f"thinks/k{number}"]
            assert begin.at >= submitted + 0.5
        ran = Counter(str(begin.facts[0]) for task, begin in begins.items() if "then" in task)
        assert ran["b"] + ran["c"] > 0, f"none was delegated: {ran}"
        assert broken(cluster) == []

    run(scenario)


def test_the_death_of_a_delegate_counts_and_what_kills_is_not_handed_round() -> None:
    async def scenario() -> None:
        cluster = Guarded("abc", settings=replace(LAN, slots=1))
        cluster.nodes["a"].traits = Traits(weight=100)
        await cluster.meet("abc")
        cluster.submit("a", "thinks", 4.0, "long")
        await cluster.until(lambda: bool(cluster.history.of("begin")), 1.0)
        cluster.submit("a", "kills", None, "k")
        assert await cluster.until(lambda: cluster.kills == 1, 2.0)
        assert cluster.engine("a") in cluster.live(), "it ran on a delegate"
        state = cluster.engine("a").ledger.state.tasks["kills/k"]
        claim = state.claim
        assert claim is not None
        assert claim.holder
        await asyncio.sleep(2.0)
        state = cluster.engine("a").ledger.state.tasks["kills/k"]
        assert cluster.kills == 1, "it was handed to the next one"
        assert state.done is None
        assert cluster.engine("a").poison.deaths(state) == 1

    run(scenario)


class Upgraded(Guarded):
    """`a` runs the version before, in which the kind had no guard."""

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent = super()._agent(world, feed)
        if world.name == "a":
            agent.tasks["tries"] = replace(agent.tasks["tries"], guard="available")
        return agent


@pytest.mark.parametrize("far_s", [0.0, 0.05])
def test_what_a_version_without_the_guard_delegates_is_granted_first_and_runs_once(far_s: float) -> None:
    """Also where b is far from a, and hears what c granted it before it hears of the claim."""

    async def scenario() -> None:
        cluster = Upgraded("abc", "majority", replace(LAN, slots=8), tuple("abc"))
        cluster.fails = False
        await cluster.meet("abc")
        cluster.network.slow_s[frozenset("ab")] = far_s
        keys = [f"k{n}" for n in range(40) if first_of(f"tries/k{n}", "abc") == "a"]
        for key in keys:
            cluster.submit("a", "tries", "hello", key)
        assert await cluster.until(lambda: len({*cluster.feed.keys()}) == len(keys), 20.0)
        await asyncio.sleep(1.0)
        assert len(cluster.feed.posts) == len(keys)
        assert len({post.replica for post in cluster.feed.posts}) > 1

    run(scenario)
