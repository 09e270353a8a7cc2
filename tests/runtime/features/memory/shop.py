"""An agent with one handler under test, and memory that is filled already."""

import inspect

import pytest
from tests.agents import new_agent

from actonce import CallableSink, TaskFailed
from actonce.features.memory.races import MemoryRefused


async def fill(ctx, _):
    for memory in (ctx.memory, ctx.conversation):
        memory["balance"] = 10
        memory["cart"] = ["tea"]
        memory["profile"] = {"name": "Ann", "tags": ["new"]}
        memory.map("stock")["tea"] = 3
        memory.map("orders")["ann@example.com"] = {"items": ["tea"]}
        memory.list("vouchers").append("A")
        memory.list("vouchers").append("B")
        memory.list("history").append({"role": "user", "content": "Hello"})


def shop(handler, **options):
    """Return an agent whose kind "job" has this handler. With the payload "fill", that kind fills memory."""
    agent = new_agent("shop")
    agent.sink("out", CallableSink(print))
    agent.task("echo")(echo_task)

    async def job(ctx, payload):
        return await (fill if payload == "fill" else handler)(ctx, payload)

    def sync_job(ctx, payload):
        return ctx.from_thread(fill, ctx, payload) if payload == "fill" else handler(ctx, payload)

    agent.task("job", **options)(job if inspect.iscoroutinefunction(handler) else sync_job)
    return agent


async def echo_task(ctx, payload):
    return payload


async def echo(value):
    return value


def filled(run_agent, agent, **options):
    """Start the agent, and fill both its shared memory and the conversation "ann"."""
    bot = run_agent(agent, **options)
    bot.submit("job", "fill", conversation="ann").result()
    return bot


def refusal_of(task):
    """Return the message with which a rule for memory has ended this task."""
    with pytest.raises(TaskFailed) as failure:
        task.result(within="1d")
    assert isinstance(failure.value.__cause__, MemoryRefused)
    return str(failure.value.__cause__)
