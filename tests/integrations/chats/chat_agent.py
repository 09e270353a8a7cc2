"""A chat for real replicas. Its model names its replica, and stalls in mid-answer until a file exists."""

import asyncio
import os
from pathlib import Path

from actonce import Agent
from actonce.lab.mesh import NAME

agent = Agent("shop")
agent.chat("reply")


async def model(ctx):
    stalls = not Path(os.environ["CHAT_FOLDER"], ctx.conversation.key).exists()  # noqa: ASYNC240
    text = f"This is {os.environ[NAME]}."
    ctx.emit({"delta": text})
    if stalls:
        await asyncio.Event().wait()
    return text


@agent.task("reply", retries=0)
async def reply(ctx, message):
    said = ctx.conversation.list("said")
    said.append(message["text"])
    if message["text"] == "fail":
        raise ValueError("no")
    if message["text"] != "refund":
        return " ".join(said)
    ctx.emit({"text": await ctx.step("model", model, ctx)})
    ctx.emit({"type": "approval", "id": "1", "name": "refund", "arguments": {"euros": 5}})
    approved = await ctx.wait_for("approval")
    ctx.emit({"type": "tool_call", "id": "1", "name": "refund"})
    ctx.emit({"type": "tool_result", "id": "1", "result": "paid"})
    return f"Refunded: {approved}"
