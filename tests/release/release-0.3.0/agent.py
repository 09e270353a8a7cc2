"""The agent whose data this folder holds: that of 0.2.0 (copied in as `earlier`), and what 0.3.0 stores beyond it."""

import asyncio

from earlier import LONG, agent, trace
from pydantic import BaseModel, Field, field_validator

agent.chat("talk")


@agent.task("talk", retention=LONG, conversation=lambda m: m["chat"], interrupt=lambda m: m["text"] == "stop")
async def talk(ctx, message):
    texts = [one["text"] for one in (message, *await ctx.take_messages(quiet="1s"))]
    if texts == ["refund"]:
        ctx.emit({"type": "approval", "question": "Refund 40?"})
        return f"approved: {await ctx.wait_for('approval')}"
    if texts == ["hang"]:
        await ctx.wait_for("never")
    if texts == ["remind"]:
        await ctx.schedule("far", "remind", "ü🦩", at="2046-11-21 09:00", tz="Europe/Berlin")
    history = ctx.conversation.list("history")
    history.append(texts)
    return repr([list(history), [one.cause for one in await ctx.failures()]])


@agent.on_failure("talk")
async def apologise(ctx, failure):
    await ctx.post("room", f"sorry: {failure.cause}")


@agent.task("remind", retention=LONG)
async def remind(ctx, text):
    trace("reminded too early")


class Price(BaseModel):
    cents: int
    note: str | None = None
    hidden: str = Field("", exclude=True)

    @field_validator("cents")
    @classmethod
    def from_euros(cls, euros):
        return euros * 100


def quote() -> Price:
    trace("step quote")
    return Price(cents=5, hidden="kept")


async def look(name, seconds):
    trace(f"step {name}")
    await asyncio.sleep(seconds)
    return name


@agent.task("order", retention=LONG, concurrency=2)
async def order(ctx, _):
    """Its history has call sites, a finish order, a patch marker and an exact value."""
    finished = []

    async def branch(name, seconds):
        finished.append(await ctx.step(name, look, name, seconds))
        await ctx.post("room", f"found {name}")

    price = await ctx.step("quote", quote)
    await asyncio.gather(branch("slow", 0.5), branch("fast", 0))
    patched = ctx.patched("policy")
    await ctx.post("room", "Order?")
    answer = await ctx.wait_for("go")
    await ctx.post("room", "ordered")
    return [price.model_dump(exclude_unset=True), price.hidden, finished, patched, answer]
