"""Caught errors, parallel steps and function effects under faults; and a claim that was lost with its replica."""

import asyncio
import re

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.planted import only

from actonce import EffectFailed, Step
from actonce.core.ownership import owner
from actonce.features.effects.functions import _Send
from actonce.features.replay.exact import Exactness
from actonce.features.replay.matching import Matcher
from actonce.features.steps.service import Steps
from actonce.mesh.membership import Membership
from actonce.sim.plan import Mix
from actonce.sim.run import Scenario, Work, run_seed
from actonce.sim.work_checkers import steps_once


class Overloaded(Exception):
    pass


def tool_agent(world, feed):
    """Falls back to another model, calls one tool in parallel branches, and sends a mail. It checks what it gets."""
    agent = new_agent("kevin")

    async def work(text, failure_rate=0.0):
        await world.alive()
        await anyio.sleep(world.rng.uniform(0.0, 0.1))
        await world.alive()
        if world.rng.random() < failure_rate:
            raise Overloaded(text)
        return text

    async def branch(ctx, city):
        await work("")
        return await ctx.step("tool", work, city)

    @agent.task("turn", retries=0)
    async def turn(ctx, payload):
        try:
            await ctx.step(Step("primary", retries=1, backoff="10ms"), work, "primary", 0.7)
        except Overloaded:
            await ctx.step("fallback", work, "fallback")
        found = await asyncio.gather(*(branch(ctx, city) for city in "abc"))
        assert found == list("abc"), "a call got another call's result"
        try:
            await ctx.effect("mail", work, "mail", 0.3)
        except Overloaded, EffectFailed:  # the last if an operator gives a doubt up
            await ctx.step("apology", work, "apology")
        await ctx.step("reply", work, str(await ctx.uuid()))

    return agent


CRASHES = Scenario(
    replicas=(2, 3),
    seconds=4.0,
    tasks=20,
    mix=only((0.1, 0.6), Mix(down_s=(0.0, 1.0)), Crash=3, SlowDisk=1, DropLink=1),
    delay_s=(0.001, 0.02),
    work=(Work("turn", lambda number: None),),
)
MIXED = Scenario(replicas=(3, 4), seconds=10.0, tasks=25, work=CRASHES.work)


def problems(seed, scenario):
    outcome = run_seed(seed, scenario, tool_agent)
    return [*outcome.violations, *(error for error in outcome.errors.values() if "set aside" not in error)]


@pytest.mark.seeds(slow=[1, 2], soak=range(3, 5))
@pytest.mark.parametrize("scenario", [CRASHES, MIXED], ids=["crashes", "mixed"])
@pytest.mark.draws_modes
def test_turns_on_bad_days(scenario, seed):
    assert problems(seed, scenario) == []


def errors_forgotten(patch):
    patch.setattr(Steps, "raised", lambda *args: None)


def numbered_by_arrival(patch):
    patch.setattr(Matcher, "find", lambda self, operation: next(iter(self._index[operation.group]), None))
    patch.setattr(Matcher, "distance", lambda *args: ())
    patch.setattr(Exactness, "compare", lambda *args: None)


def doubts_resent(patch):
    async def unresolved(self, doubt):
        return False

    patch.setattr(_Send, "_is_settled", unresolved)
    patch.setattr(_Send, "_is_refused_again", lambda *args, **kwargs: True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "seed", "says"),
    [
        (errors_forgotten, 1, "StepsChanged"),
        (numbered_by_arrival, 2, "another call's result"),
        (doubts_resent, 1, "called by"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_planted_bug_is_found(plant, seed, says, catch, bug_patch):
    plant(bug_patch)
    catch(seed, lambda seed: any(re.search(says, text) for text in problems(seed, CRASHES)))


async def lost_claim(seed):
    """a claims under a view that b never hears of, records a step, and dies. b takes over, and then a returns.

    Returns the epochs of their claims, and the violations.
    """
    may_end = asyncio.Event()

    def make_agent(world, feed):
        agent = new_agent("kevin")

        @agent.task("write")
        async def write(ctx, payload):
            for name in ("one", "two"):
                await ctx.step(name, lambda: world.name)
            await may_end.wait()

        return agent

    team = Lab(make_agent, "abc", seed=seed)
    await team.meet()
    assert await team.whole()
    await asyncio.sleep(15)
    members = [engine.me for engine in team.live()]
    key = next(str(n) for n in range(100) if owner(f"write/{n}", members, lambda member: True).name == "a")
    task = f"write/{key}"

    def claim(name):
        return team.engine(name).ledger.task(task).claim

    # a hears of b's view without c before it makes its own, which is therefore one higher.
    team.cut("a", "b")
    team.cut("c", "a")
    leaving = asyncio.create_task(team.leave("c"))
    assert await team.until(lambda: len(team.engine("a").membership.peers["b"].view.members) == 2, 1)
    team.uncut("c", "a")
    team.submit("a", "write", None, key)
    team.submit("b", "write", None, key)
    assert await team.until(lambda: claim("a") is not None, 1)
    lost = claim("a").epoch
    await asyncio.sleep(0.05)
    team.network.drop("a", "b")
    team.kill("a")
    team.uncut("a", "b")
    await leaving

    assert await team.until(lambda: len(list(team.history.of("step finished"))) == 2, 60)
    successor = claim("b").epoch
    team.start("a")
    await asyncio.sleep(5)
    may_end.set()
    assert await team.until(lambda: team.engine("b").ledger.task(task).done is not None, 60)
    return lost, successor, list(steps_once(team))


@pytest.mark.seeds(quick=[0], soak=[1, 2])
@pytest.mark.modes(guard="available")
def test_a_lost_claim_does_not_displace_finished_steps(seed):
    lost, successor, violations = run(lost_claim, seed)
    assert lost >= successor, "the scenario must reuse the view number"
    assert violations == []


@pytest.mark.modes(guard="available")
def test_it_does_if_steps_are_recorded_under_any_claim(bug_patch):
    bug_patch.setattr(Membership, "is_number_spent", lambda self, number: True)
    _, _, violations = run(lost_claim, 0)
    assert any("step 'two' began on" in text for text in violations)


async def restarted_successor():
    """Returns a number that a may use at once, and the number under which b, which has forgotten it, acts alone."""
    team = Lab(lambda world, feed: new_agent("kevin"), "ab")
    await team.meet()
    assert await team.whole()
    ahead = team.engine("a").membership
    for _ in range(4):
        ahead._change(ahead.view.members, ahead.view.lingering)
    await asyncio.sleep(2)
    assert ahead.is_number_spent(ahead.view.number)
    team.kill("b")
    team.kill("a")
    successor = team.start("b").membership
    assert await team.until(lambda: successor.settled is not None, 60)
    return ahead.view.number, successor.view.number


def test_a_restarted_successor_is_above_the_numbers_that_it_has_forgotten():
    used, successor = run(restarted_successor)
    assert successor > used
