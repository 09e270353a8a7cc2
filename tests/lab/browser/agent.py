"""A shop whose model never says the same twice. Each word names its call of the model, and its place in that call."""

import asyncio
import json
import os
import secrets
from pathlib import Path

from actonce import Agent, HttpSink

WORDS = 20
WORD_S = 0.05
FEED = os.environ["TRIAL_FEED"]

agent = Agent("shop")
agent.chat("reply", history="client")
agent.sink("orders", HttpSink(FEED, lookup_url=FEED + "?key={key}", lookup_lag_s=0))


def note(**facts):
    with Path(os.environ["TRIAL_NOTES"]).open("a") as notes:
        notes.write(json.dumps(facts) + "\n")


async def model(ctx, message, part):
    note(message=message, replica=os.environ["ACTONCE_DEMO_NAME"])
    call = secrets.token_hex(4)
    words = [f"{part}-{call}-{number}" for number in range(WORDS)]
    for word in words:
        ctx.emit(word + " ")
        await asyncio.sleep(WORD_S)
    return " ".join(words) + " "


async def say(ctx, message, part):
    text = await ctx.step(part, model, ctx, message, part)
    ctx.emit({"type": "message", "text": text})
    return text


@agent.task("reply", conversation=lambda message: message["chat"])
async def reply(ctx, message):
    """The message is "buy", "approve" or "deny", and a number. The last two ask first."""
    text = message["text"]
    before = await say(ctx, text, "before")
    call = {"id": "1", "name": "order", "arguments": {"for": text}}
    ctx.emit({"type": "tool_call", **call})
    if not text.startswith("buy"):
        ctx.emit({"type": "approval", "question": "Order?", **call})
    if text.startswith("buy") or await ctx.wait_for("approval"):
        await ctx.post("orders", {"for": text})
        ctx.emit({"type": "tool_result", "id": "1", "result": "ordered"})
    after = await say(ctx, text, "after")
    note(message=text, before=before, after=after)
    return after
