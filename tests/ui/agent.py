"""The agent that the browser tests run. Whatever fails here fails on its first try only, on whichever replica."""

import os
from pathlib import Path

import anyio

from actonce import Agent, Effect, FileSink, NonRetryable, SinkUnknown

FOLDER = Path(os.environ["UI_TEST_FOLDER"])

agent = Agent("shop")
agent.sink("desk", FileSink(FOLDER / "desk.jsonl"))
agent.quota("model", 60, "1m")


def is_first_try(name):
    try:
        (FOLDER / name).touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


async def echo(value):
    return value


@agent.task("chat", conversation=lambda message: message["from"])
async def chat(ctx, message):
    ctx.conversation.list("history").append({"role": "user", "content": message["text"]})
    ctx.memory.map(message["text"])[message["text"]] = message
    return await ctx.step("echo", echo, message["text"])


@agent.task("long")
async def long(ctx, payload):
    """Hangs after its first step, until another process takes it over."""
    hangs = is_first_try("long")
    await ctx.step("before", echo, 1)
    if hangs:
        await anyio.sleep_forever()
    return await ctx.step("after", echo, 2)


@agent.task("refund")
async def refund(ctx, question):
    await ctx.post("desk", {"text": question})
    return await ctx.wait_for("approval")


async def transfer(text):
    if is_first_try("transfer"):
        raise SinkUnknown(text)
    return "paid"


@agent.task("pay")
async def pay(ctx, text):
    return await ctx.effect(Effect("bank", on_doubt="ask"), transfer, text)


@agent.task("ship")
async def ship(ctx, text):
    if is_first_try("ship"):
        raise NonRetryable(text)
    return "shipped"


@agent.task("changed", on_changed="hold")
async def changed(ctx, text):
    """Its second attempt seems to run other code."""
    if is_first_try("changed"):
        await ctx.step("old", echo, text)
        raise RuntimeError(text)
    return await ctx.step("new", echo, text)


@agent.cron("0 0 29 2 *")
async def leap(ctx, occurrence):
    pass
