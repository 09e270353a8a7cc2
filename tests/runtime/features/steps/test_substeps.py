"""`ctx.substep`: what a step's function keeps when it is called again."""

import itertools

import pytest
from tests.agents import new_agent

from actonce import CallableSink, TaskFailed


def agent_of(handler):
    agent = new_agent("app", sinks={"room": CallableSink(print)})
    agent.task("work", retries=0)(handler)
    return agent


@pytest.fixture
def draw():
    numbers = itertools.count(1)

    async def draw():
        return next(numbers)

    return draw


def test_a_finished_substep_is_kept_for_its_own_step(run_agent, draw):
    async def work(ctx, _):
        return [await ctx.step("outer", ctx.substep, "draw", draw) for _ in range(2)]

    bot = run_agent(agent_of(work))
    bot.crash(at="during step outer#2")
    assert bot.submit("work", None).result() == [1, 2]


def test_a_later_post_is_not_taken_for_that_of_an_earlier_substep(run_agent):
    async def work(ctx, _):
        async def both():
            for text in "ab":
                await ctx.substep(text, lambda text=text: ctx.post("room", text))

        await ctx.step("outer", both)

    bot = run_agent(agent_of(work))
    bot.crash(at="before post room#2")
    bot.submit("work", None).result()
    assert bot.posts() == ["a", "b"]


def test_a_retry_from_a_step_drops_its_substeps(run_agent, draw):
    async def work(ctx, _):
        assert await ctx.step("outer", ctx.substep, "draw", draw) == 2

    task = run_agent(agent_of(work)).submit("work", None)
    task.retry(from_step="outer")
    task.result()


def test_it_is_refused_outside_a_step(run_agent, draw):
    async def work(ctx, _):
        await ctx.substep("draw", draw)

    with pytest.raises(TaskFailed, match="belongs inside a step"):
        run_agent(agent_of(work)).submit("work", None).result()
