"""Two tasks of one harness that change the same name in memory."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import Context

pytestmark = pytest.mark.usefixtures("allow_races")


@pytest.fixture
def agent():
    agent = new_agent("shop")

    @agent.task("like")
    async def like(ctx: Context, payload: None) -> None:
        ctx.memory["likes-register"] = ctx.memory.get("likes-register", 0) + 1
        ctx.memory.counter("likes-counter").add()
        await asyncio.sleep(1)

    @agent.task("book")
    async def book(ctx: Context, show: str) -> bool:
        free = ctx.memory.get(f"seats/{show}", 1)
        await asyncio.sleep(1)
        ctx.memory[f"seats/{show}"] = max(0, free - 1)
        return free > 0

    return agent


def test_only_a_counter_counts_concurrent_tasks(run_agent, agent):
    bot = run_agent(agent)
    bot.submit("like", run=False)
    bot.submit("like")
    assert bot.memory("likes-register") == 1
    assert bot.memory("likes-counter") == 2


def test_turns_sell_the_last_seat_once(run_agent, agent):
    bot = run_agent(agent)
    first = bot.submit("book", "opera", conversation="opera", run=False)
    second = bot.submit("book", "opera", conversation="opera")
    assert (first.result(), second.result()) == (True, False)


def test_a_later_task_sees_the_sale(run_agent, agent):
    bot = run_agent(agent)
    first = bot.submit("book", "opera", run=False)
    assert bot.submit("book", "opera", after=[first]).result() is False
