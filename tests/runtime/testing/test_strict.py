"""`Harness(strict=True)` runs a handler again after every wait."""

import asyncio
import itertools

import pytest
from tests.agents import new_agent

from actonce import TaskFailed
from actonce.testing import Harness


def agent_of(handler, runs):
    agent = new_agent("shop")

    @agent.task("job", retries=0)
    async def job(ctx, payload):
        runs.append(ctx.attempt)
        return await handler(ctx)

    return agent


@pytest.mark.parametrize(("strict", "expected"), [(False, [1]), (True, [1, 1, 1, 1])])
def test_each_wait_ends_a_run_of_the_same_attempt(strict, expected):
    async def handler(ctx):
        await ctx.sleep(0.5)
        await ctx.wait_for("approval", returns=object)
        return await ctx.wait_for("approval", returns=object)

    runs = []
    with Harness(agent_of(handler, runs), strict=strict) as bot:
        task = bot.submit("job")
        bot.skip(1)
        task.signal("approval", True)
        task.signal("approval", "yes")
        assert (task.result(), runs) == ("yes", expected)


def test_a_wait_in_a_branch_ends_the_run_once_the_other_branches_have_finished():
    calls = []

    async def slow():
        calls.append("slow")
        return await asyncio.sleep(5, "done")

    async def handler(ctx):
        return await asyncio.gather(ctx.wait_for("approval", returns=object), ctx.step("slow", slow))

    runs = []
    with Harness(agent_of(handler, runs), strict=True) as bot:
        task = bot.submit("job")
        task.signal("approval", "yes")
        assert (task.result(), runs, calls) == (["yes", "done"], [1, 1], ["slow"])


def test_a_handler_that_takes_another_path_fails_without_a_skip():
    numbers = itertools.count()

    async def handler(ctx):
        await ctx.effect(f"charge {next(numbers)}", str)
        await ctx.wait_for("approval", returns=object)

    with Harness(agent_of(handler, []), strict=True) as bot:
        task = bot.submit("job")
        task.signal("approval", True)
        with pytest.raises(TaskFailed, match="charge"):
            task.result()
