"""An attempt labels its steps without asking the engine, and a replay finds the same ones."""

import asyncio
import itertools

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, run

from actonce import KeyReused, Step
from actonce.features.steps.service import Steps


def run_handler(handler, **options):
    """The outcome of one task, and the labels of its steps."""

    def make_agent(world, feed):
        agent = new_agent("kevin")
        agent.task("turn", **options)(handler)
        return agent

    async def scenario():
        team = Lab(make_agent, "ab")
        await team.meet()
        assert await team.whole()
        await asyncio.sleep(1)
        team.submit("a", "turn", None, "k")
        ledger = team.engine("a").ledger
        assert await team.until(lambda: ledger.task("turn/k").done is not None and team.converged(), 60)
        assert broken(team) == []
        labels = [step.name for step in ledger.view_of("turn/k").steps_of("turn/k") if "\0" not in step.name]
        return ledger.task("turn/k").done, labels

    return run(scenario)


@pytest.fixture
def asked(monkeypatch):
    """The attempt of each step that waited for the engine before it began."""
    attempts = []
    original = Steps.open

    def noting(self, run, reply):
        attempts.append(run.attempt)
        original(self, run, reply)

    monkeypatch.setattr(Steps, "open", noting)
    return attempts


async def echo(value):
    return value


def test_only_a_replay_asks_for_its_steps_and_finds_them_all(asked):
    calls = []

    async def work(number):
        calls.append(number)
        return number

    async def turn(ctx, payload):
        names = ["model", "tool", "model", Step("tool", key="x"), "model"]
        assert [await ctx.step(name, work, number) for number, name in enumerate(names)] == [0, 1, 2, 3, 4]
        if ctx.attempt == 1:
            assert asked == []
            raise RuntimeError("once more")

    done, labels = run_handler(turn)
    assert (done.ok, calls) == (True, [0, 1, 2, 3, 4])
    assert labels == ["model", "tool", "model#2", "tool:x", "model#3"]
    assert asked == [2]


def test_parallel_steps_count_towards_later_labels():
    async def turn(ctx, payload):
        await ctx.step("first", echo, 0)
        await asyncio.gather(ctx.step("tool", echo, 1), ctx.step("tool", echo, 2))
        await ctx.step("tool", echo, 3)

    done, labels = run_handler(turn, retries=0)
    assert (done.ok, sorted(labels)) == (True, ["first", "tool", "tool#2", "tool#3"])


@pytest.mark.parametrize("names", [["a", "b#2", "b", "b"], ["a", "b", "b", "b#2"]])
def test_a_name_that_is_another_steps_label_is_still_refused(names):
    async def turn(ctx, payload):
        for name in names[:-1]:
            await ctx.step(name, echo, name)
        with pytest.raises(KeyReused):
            await ctx.step(names[-1], echo, None)

    assert run_handler(turn, retries=0)[0].ok


def test_steps_that_raise_at_once_yield_to_the_event_loop():
    async def fail():
        raise ValueError

    async def turn(ctx, payload):
        await ctx.step("first", echo, 0)
        other = asyncio.ensure_future(asyncio.sleep(0))
        for number in itertools.takewhile(lambda number: not other.done(), range(100)):
            with pytest.raises(ValueError, match=r"^$"):
                await ctx.step(Step("fail", key=str(number)), fail)
        assert other.done()

    assert run_handler(turn, retries=0)[0].ok
