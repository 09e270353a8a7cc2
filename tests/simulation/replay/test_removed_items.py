"""A replay that misses an item of memory, which a finished step was given, says how to avoid that."""

import pytest
from tests.agents import new_agent

from actonce import CallableSink, NonRetryable, TaskFailed
from actonce.testing import Harness


async def shout(text):
    return text.upper()


def test_an_item_that_another_task_has_trimmed_names_the_cure():
    agent = new_agent("notes")
    agent.sink("desk", CallableSink(lambda body, key: None))

    is_repaired = False

    @agent.task("note")
    async def note(ctx, text):
        ctx.memory.list("latest").append(text)
        ctx.memory.list("latest").trim(1)

    @agent.task("read", retries=2)
    async def read(ctx, _):
        loud = await ctx.step("shout", shout, ctx.memory.list("latest")[-1])
        await ctx.post("desk", loud)
        if not is_repaired:
            raise NonRetryable("a bug")
        return loud

    with Harness(agent) as bot:
        bot.submit("note", "a")
        task = bot.submit("read", None)
        bot.submit("note", "b")
        is_repaired = True
        task.retry()
        with pytest.raises(TaskFailed, match="read the list inside a step"):
            task.result(within="2h")
