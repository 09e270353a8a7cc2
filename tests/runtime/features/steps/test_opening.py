"""Which runs ask the engine before their first step, and which were opened as they began."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce.features.steps.service import Steps
from actonce.testing import Harness


@pytest.fixture
def asked(monkeypatch):
    """The tasks whose runs have called `Steps.open`."""
    tasks = []
    original = Steps.open

    def open_noted(steps, run, reply):
        tasks.append(run.task)
        original(steps, run, reply)

    monkeypatch.setattr(Steps, "open", open_noted)
    return tasks


async def quote():
    return 40


@pytest.mark.parametrize(("guard", "times"), [("majority", 0), ("available", 1)])
def test_a_new_task_asks_only_without_a_guard(asked, guard, times):
    agent = new_agent("shop")

    @agent.task("order", guard=guard)
    async def order(ctx, _):
        return await ctx.step("quote", quote) + await ctx.step("quote", quote)

    with Harness(agent) as bot:
        assert bot.submit("order").result() == 80
    assert len(asked) == times


def test_parallel_first_steps_all_begin_before_one_runs():
    agent = new_agent("shop")
    events = []

    async def run(name):
        events.append(f"{name} runs")

    @agent.task("order")
    async def order(ctx, _):
        async def branch(name):
            events.append(f"{name} begins")
            await ctx.step(name, run, name)

        await asyncio.gather(branch("a"), branch("b"))

    with Harness(agent) as bot:
        bot.submit("order").result()
    assert events == ["a begins", "b begins", "a runs", "b runs"]


def test_a_retry_gets_the_steps_of_the_run_that_was_opened():
    agent = new_agent("shop")
    quotes = []

    async def new_quote():
        quotes.append(40 + len(quotes))
        return quotes[-1]

    @agent.task("order", retries=1)
    async def order(ctx, _):
        price = await ctx.step("quote", new_quote)
        if ctx.attempt == 1:
            raise TimeoutError
        return price

    with Harness(agent) as bot:
        assert bot.submit("order").result(within="1h") == 40
    assert quotes == [40]
