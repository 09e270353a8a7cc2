"""Sinks that cannot be asked, crashes, and a person who answers for them: everything is posted once, and all is over.

And sinks that refuse repeated keys, as agents of users declare them.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.simulation.planted import only

from actonce import CallableSink
from actonce.engine.context import Context
from actonce.engine.handler.actions import Actions
from actonce.model.agent import Agent, OnDoubt
from actonce.sim.adopt import Adopted
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.plan import Mix
from actonce.sim.run import Scenario, SeedOutcome, Work, run_seed
from actonce.sim.world import SimWorld

pytestmark = pytest.mark.slow

CRASHES = only((0.2, 0.6), Mix(down_s=(0.1, 1.5)), Crash=2, Pause=1)


def payload(number: int) -> int:
    return number


def outcome(seed: int, rule: OnDoubt, *, window_s: float = 0.0) -> SeedOutcome:
    def make_agent(world: SimWorld, feed: Feed) -> Agent:
        agent = new_agent("kevin")
        agent.sink("room", FeedSink(feed, world, can_lookup=False, dedupe_window_s=window_s))
        feed.delay_s = (0.01, 0.08)

        @agent.task("reply", on_doubt=rule)
        async def reply(ctx: Context, number: Any) -> Any:
            await anyio.sleep(world.rng.uniform(0.0, 0.05))
            return await ctx.post("room", number)

        return agent

    play = Scenario(seconds=4.0, tasks=50, mix=CRASHES, work=(Work("reply", payload),))
    return run_seed(seed, play, make_agent)


@pytest.mark.seeds(slow=range(1, 2))
def test_what_nobody_knows_a_person_looks_up(seeds: range) -> None:
    sometimes: Counter[str] = Counter()
    for seed in seeds:
        found = outcome(seed, "pause")
        assert found.violations == [], f"seed {seed}"
        assert found.doubled == 0, f"seed {seed}"
        sometimes.update(found.sometimes)
    assert sometimes["a person said posted"], sometimes


@pytest.mark.seeds(slow=range(1, 2))
def test_what_is_refused_again_is_sent_again(seeds: range) -> None:
    sometimes: Counter[str] = Counter()
    for seed in seeds:
        found = outcome(seed, "pause", window_s=math.inf)
        assert (found.violations, found.doubled) == ([], 0), f"seed {seed}"
        sometimes.update(found.sometimes)
    assert sometimes["doubts resent"], sometimes


def repeats_unasked(found: SeedOutcome) -> bool:
    return bool(found.doubled) and not any(branch.startswith("a person said") for branch in found.sometimes)


def test_the_repeats_that_a_kind_asks_for_are_no_violation() -> None:
    found = outcome(1, "repeat")
    assert repeats_unasked(found)
    assert found.violations == []


@pytest.mark.parametrize("rule", ["pause", "skip"])
def test_a_repeat_under_another_policy_is_found(rule: OnDoubt, bug_patch: pytest.MonkeyPatch) -> None:
    bug_patch.setattr(Actions, "_on_doubt", lambda self, sink: "repeat")
    found = outcome(1, rule)
    assert any(": posted by" in text for text in found.violations)
    assert any("needs a majority, posted by" in text for text in found.violations)
    assert repeats_unasked(found)


@pytest.mark.parametrize("is_channel", [False, True])
def test_a_person_answers_for_a_paused_post_but_not_for_a_channels_reply(is_channel: bool) -> None:
    sink = CallableSink(print)
    vars(sink)["never_pauses"] = is_channel
    agent = new_agent("kevin")
    agent.sink("room", sink)

    @agent.task("reply")
    async def reply(ctx: Context, number: int) -> None:
        await ctx.post("room", number)

    def make_agent(world: SimWorld, feed: Feed) -> Agent:
        feed.delay_s = (0.01, 0.08)
        return Adopted(agent)(world, feed)

    found = run_seed(1, Scenario(seconds=2.0, tasks=30, mix=CRASHES, work=(Work("reply", payload),)), make_agent)
    assert (found.violations, bool(found.doubled)) == ([], is_channel)
    assert found.doubts
    assert any(branch.startswith("a person said") for branch in found.sometimes) != is_channel


def test_a_person_answers_for_a_paused_effect_of_an_agent_without_sinks():
    agent = new_agent("kevin")

    @agent.task("reply")
    async def reply(ctx, number):
        await ctx.effect("pay", anyio.sleep, 0.3)

    found = run_seed(1, Scenario(seconds=2.0, tasks=30, mix=CRASHES, work=(Work("reply", payload),)), Adopted(agent))
    assert found.violations == []
    assert found.sometimes["a person said posted"]
