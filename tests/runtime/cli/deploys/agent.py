"""An agent for the tests of `actonce check` and of deploys. It runs on release 0.2.0 too.

A line that begins with "# NAME: " is part of the code after the edit NAME. Every call of a step's function, an effect,
the sink or the poll leaves a line in the file `trace`, which ends with the variable ROLE of its process.
"""

import asyncio
import contextlib
import os
from dataclasses import dataclass

from actonce import Agent, CallableSink, Effect, NonRetryable

# faults: import time
LARGE = "blob " * 5000
HOLD = "hold"
# old: HOLD = "fail"


@dataclass
class Order:
    euros: int
    # field: currency: str


def trace(what):
    with open("trace", "a") as file:
        file.write(f"{what} {os.environ.get('ROLE', '')}".strip() + "\n")


def work(name, value=None):
    trace(f"step {name}")
    return value


def price(task, euros):
    factor = 100
    # fix: factor = 1
    return work(f"price of {task}", euros * factor)


class Desk(CallableSink):
    async def aclose(self):
        trace("close")


async def desk(body, key):
    trace(f"post {body[:40]}")


agent = Agent("kit")
agent.sink("desk", Desk(desk))
agent.quota("llm", 1000)


@agent.poll("1h", kind="ship")
async def inbox(ctx, cursor):
    trace("poll")
    return [], cursor


@agent.task("ship")
async def ship(ctx, parcel):
    return await ctx.step("pack", work, "pack", len(parcel))


@agent.task("order", on_changed=HOLD)
async def order(ctx, order: Order):
    await asyncio.gather(*(ctx.step("look", work, f"{what} of {ctx.task}") for what in ("stock", "fraud")))
    total = await ctx.step("price", price, ctx.task, order.euros)
    child = await ctx.spawn("ship", "parcel")
    await ctx.gather(child)
    # patch: if ctx.patched("policy"): await ctx.post("desk", f"policy of {ctx.task}")
    # insert: await ctx.post("desk", f"policy of {ctx.task}")
    await ctx.post("desk", f"{ctx.task} for {total}?")
    answer = await ctx.wait_for("approval")
    await ctx.post("desk", f"{ctx.task} is {answer}")
    if total > 1000:
        raise NonRetryable(f"{total} is too much")
    return total


@agent.task("heavy", on_changed=HOLD, executor="process")
def heavy(ctx, order: Order):
    total = ctx.step("price", price, ctx.task, order.euros)
    # insert: ctx.post("desk", f"policy of {ctx.task}")
    ctx.post("desk", f"{ctx.task} for {total}?")
    answer = ctx.wait_for("approval")
    ctx.post("desk", f"{ctx.task} is {answer}")
    ctx.effect("pay", trace, f"effect pay {total}")
    if total > 1000:
        raise NonRetryable(f"{total} is too much")
    return total


@agent.task("chat", conversation=lambda text: "ada")
def chat(ctx, text):
    with ctx.quota("llm"):
        # step: ctx.step("moderate", work, "moderate")
        ctx.step("draft", work, "draft")
    try:
        ctx.post("desk", "sure?")
        return ctx.next_message()
    finally:
        ctx.post("desk", "bye")


@agent.task("remember")
async def remember(ctx, _):
    ctx.memory.put("large", LARGE)
    ctx.memory.text("notes").append("hello")


@agent.task("rich")
async def rich(ctx, large):
    print("printed by a handler")
    ctx.emit("begun")
    if ctx.memory.get("large") != large or str(ctx.memory.text("notes")) != "hello":
        raise ValueError("memory is not what it was")
    ctx.memory.counter("runs").add(1)
    # step: await ctx.step("moderate", work, "moderate")
    async with ctx.quota("llm") as spend:
        await ctx.post("desk", await ctx.step("draft", work, "draft", large))
        spend.cool(0)
    await ctx.gather(await ctx.spawn("ship", large, key="large"))
    await ctx.effect("charge", trace, "effect charge")
    with contextlib.suppress(ZeroDivisionError):
        await ctx.effect(Effect("divide", on_doubt="skip"), divmod, 1, 0)
    with contextlib.suppress(ZeroDivisionError):
        await ctx.step("divide again", divmod, 1, 0)
    await ctx.wait_for("first")
    try:
        await ctx.wait_for("approval")
    finally:
        await ctx.step("clean", work, "clean")


@agent.task("timed")
async def timed(ctx, _):
    limit_s = 0.2
    # patient: limit_s = 3
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            await ctx.wait_for("never")
    # step: await ctx.step("moderate", work, "moderate")
    await ctx.step("after", work, "after")
    async with asyncio.timeout(86_400):
        await ctx.wait_for("approval")


@agent.task("branches")
async def branches(ctx, _):
    async def slow():
        await asyncio.wait([asyncio.Future()], timeout=0.3)  # so that the other branch stops first
        # insert: await ctx.post("desk", "early")
        await ctx.post("desk", "late")
        await ctx.sleep("1d")

    await asyncio.gather(slow(), ctx.wait_for("approval"))


@agent.task("busy")
async def busy(ctx, how):
    async def forever():
        if how == "step":
            await ctx.post("desk", "working")
        trace(f"busy in a {how}")
        await asyncio.Future()

    await (ctx.step if how == "step" else ctx.effect)("work", forever)


@agent.task("plain")
async def plain(ctx, how):
    # late: await ctx.spawn("ship", "late")
    # faults: if how == "raises": raise KeyError("setting")
    # faults: if how == "sleeps": await asyncio.sleep(1000)
    # faults: if how == "blocks": time.sleep(1000)
    # faults: if how == "threads": await asyncio.to_thread(time.sleep, 1000)
    await ctx.step("draft", work, "draft")
    # catch: with contextlib.suppress(Exception): await ctx.step("moderate", work, "moderate")
    await ctx.wait_for("approval")


# remove: del agent.tasks["plain"]
