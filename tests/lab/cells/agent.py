"""A chat agent that stores each message in every way. Its room is a file that keeps duplicates."""

import json
import os
import time
from pathlib import Path

import anyio

from actonce import Agent
from actonce.lab.mesh import NAME

FOLDER = Path(os.environ["CHAT_FOLDER"])
agent = Agent("kevin")


class Room:
    dedupe_window_s = 0.0
    publish_timeout_s = 2.0
    can_lookup = True
    lookup_lag_s = 0.0

    async def publish(self, body, key, fence, gate):
        with (FOLDER / "posts").open("ab", buffering=0) as posts:
            gate()
            posts.write(json.dumps(body | {"key": key, "by": os.environ[NAME]}).encode() + b"\n")
        await anyio.sleep(0.05)  # so that kills and freezes meet posts without receipts
        return True

    async def lookup(self, key):
        with (FOLDER / "lookups").open("a") as lookups:
            lookups.write(key + "\n")
        return json.dumps(key) in (FOLDER / "posts").read_text() or None

    async def aclose(self):
        pass


agent.sink("room", Room())


async def think(message):
    while message.get("blocks") and not (FOLDER / "unblocked").exists():  # noqa: ASYNC110
        await anyio.sleep(0.1)
    return message["text"] * message.get("times", 1)


@agent.task("chat", conversation=lambda message: message["chat"], guard=os.environ["CHAT_GUARD"], timeout=None)
async def chat(ctx, message):
    text = message["text"]
    if message.get("is_reminder"):
        await ctx.post("room", {"reminder": text})
        return None
    thought = await ctx.step("think", think, message)
    if "reminds_in_s" in message:
        due = await ctx.step("now", time.time) + message["reminds_in_s"]
        await ctx.schedule(text, "chat", {"chat": message["chat"], "text": text, "is_reminder": True}, at=due)
    if message.get("waits"):
        await ctx.wait_for("go")
    history = ctx.conversation.list("history")
    await ctx.post("room", {"chat": message["chat"], "text": text, "history": list(history)})
    history.append(text)
    before, ctx.conversation["last"] = ctx.conversation.get("last", ""), thought
    return before
