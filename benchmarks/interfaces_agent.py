"""The agent of `benchmarks.interfaces`. It has a file of its own, so that the timed commands import no benchmark."""

from __future__ import annotations

from typing import Any

from actonce import Agent, CallableSink, Context


async def discard(body: Any, key: str) -> None:
    pass


async def shout(text: str) -> str:
    return text.upper()


async def increment(number: int) -> int:
    return number + 1


agent = Agent("interfaces")
agent.sink("desk", CallableSink(discard))


@agent.task("reply")
async def reply(ctx: Context, text: str) -> str:
    answer = await ctx.step("draft", shout, text)
    await ctx.post("desk", answer)
    return answer


@agent.task("approve")
async def approve(ctx: Context, text: str) -> Any:
    await ctx.post("desk", await ctx.step("draft", shout, text))
    return await ctx.wait_for("approval", timeout="30d")


@agent.task("count")
async def count(ctx: Context, events: int) -> None:
    for number in range(events):
        await ctx.emit(number)


@agent.task("add")
async def add(ctx: Context, steps: int) -> int:
    total = 0
    for _ in range(steps):
        total = await ctx.step("increment", increment, total)
    return total


@agent.task("hibernate")
async def hibernate(ctx: Context, days: int) -> int:
    for _ in range(days):
        await ctx.sleep("1d")
    return days
