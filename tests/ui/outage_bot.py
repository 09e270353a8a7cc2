"""An agent whose model is down until the file `back` exists."""

import os
from pathlib import Path

from actonce import Agent

FOLDER = Path(os.environ["UI_TEST_FOLDER"])

agent = Agent("shop")
agent.chat("reply", history="client")
agent.chat("patient")


class APIConnectionError(ConnectionError):
    pass


async def model(text):
    if not (FOLDER / "back").exists():
        raise APIConnectionError(f"request {len(text)} got no answer")
    return text


@agent.task("reply", conversation=lambda message: message["chat"], retries=0)
async def reply(ctx, message):
    return await ctx.step("model", model, message["text"])


@agent.task("summarize", retries=0)
async def summarize(ctx, text):
    return await model(text)


@agent.task("patient", conversation=lambda message: message["chat"], retry_for="2h")
async def patient(ctx, message):
    return await ctx.step("model", model, message["text"])


@agent.task("bug", retries=0)
async def bug(ctx, text):
    raise ValueError(text)


@agent.task("refund")
async def refund(ctx, payload):
    return await ctx.wait_for("approval")
