"""The agent that the browser tests run. Whatever fails here fails on its first try only, on whichever replica."""

import fcntl
import os
from dataclasses import dataclass
from pathlib import Path

import anyio

from actonce import Agent, FileSink, NonRetryable, SinkUnknown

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


@agent.task("quote")
async def quote(ctx, payload):
    return await ctx.wait_for("price", returns=int)


@dataclass
class Offer:
    euros: int
    note: str = ""


@agent.task("haggle")
async def haggle(ctx, question):
    await ctx.post("desk", {"text": question})
    return (await ctx.wait_for("offer", returns=Offer)).euros


@agent.task("refunds")
async def refunds(ctx, amounts):
    answers = []
    for euros in amounts:
        await ctx.post("desk", {"text": f"Refund {euros} euros?"})
        answers.append(await ctx.wait_for("approval"))
    return answers


async def transfer(text):
    if is_first_try("transfer"):
        raise SinkUnknown(text)
    return "paid"


@agent.task("pay")
async def pay(ctx, text):
    return (await ctx.effect("bank", transfer, text)).lower()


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


@agent.task("fetch", retries=1)
async def fetch(ctx, failures):
    if ctx.attempt <= failures:
        raise ConnectionError("the service is down")


def write(ctx, messages):
    """After "slowly" it stops in mid-answer until the test lets it go on. Each draft names its process."""
    text = messages[-1]["content"]
    if text.startswith("fail") and is_first_try("write"):
        raise ConnectionError(f"the model refused: {text}")
    if text.startswith("slowly"):
        ctx.emit(f"Draft of {os.getpid()}: {text}")
        with (FOLDER / "model.lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
    return {"text": f"You said: {text}", "usage": {"input_tokens": 1200, "output_tokens": 34}}


@agent.task("assistant", conversation=lambda message: message["chat"], retries=0)
async def assistant(ctx, message):
    text = await ctx.step("look up", echo, message["text"])
    if text.startswith("pay"):
        ctx.emit({"type": "tool_call", "id": "1", "name": text, "arguments": text})
        answers = []
        for question in (f"Shall I {text}?", "Are you sure?"):
            ctx.emit({"type": "approval", "question": question})
            answers.append(await ctx.wait_for("approval"))
        return f"You answered {answers}"
    if text.startswith("tip"):
        ctx.emit({"type": "approval", "question": "How much?"})
        return f"You tipped {await ctx.wait_for('approval', returns=int)}"
    history = ctx.conversation.list("history")
    history.append({"role": "user", "content": text})
    answer = await ctx.step("model", write, ctx, [{"role": "system", "content": "Be brief. " * 110}, *history])
    history.append({"role": "assistant", "content": answer["text"]})
    return answer["text"]


agent.chat("assistant")


@agent.cron("0 0 29 2 *")
async def leap(ctx, occurrence):
    pass
