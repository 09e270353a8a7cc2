"""The agent of `tests/lab/test_assistant.py`. Its room is a file that keeps duplicates."""

import asyncio
import json
import signal
import time
from pathlib import Path

import anyio

from actonce import Agent, CallableSink, Concurrency

ROOM = Path("room.jsonl")
agent = Agent("assistant")


def stop_between_callbacks(*_):
    """A SIGSTOP from outside could land between the gate and the file, which only a sink with a fence survives.

    `tests/lab/test_stops.py` covers stops at any moment.
    """
    asyncio.get_running_loop().call_soon_threadsafe(signal.raise_signal, signal.SIGSTOP)


signal.signal(signal.SIGUSR2, stop_between_callbacks)


async def publish(body, key):
    """Async, so that the gate and the write are in one callback of the handler loop."""
    with ROOM.open("a") as room:  # noqa: ASYNC230
        room.write(json.dumps({"key": key, "at": time.time(), **body}) + "\n")


def look_up(key):
    return True if f'"key": {json.dumps(key)},' in ROOM.read_text() else None


agent.sink("room", CallableSink(publish, lookup=look_up, lookup_lag_s=0, publish_timeout_s=1.0))


@agent.task(
    "chat",
    conversation=lambda message: message["chat"],
    interrupt=lambda message: message["does"] == "stop",
    concurrency=Concurrency(2, key=lambda message: message["chat"] % 2),
    retries=0,
)
async def chat(ctx, message):
    messages = [message, *await ctx.take_messages(quiet=0.05, limit=2)]
    await ctx.step("model", anyio.sleep, 0.2)
    messages += await ctx.take_messages(limit=1)
    if any(one["does"] == "fail" for one in messages):
        raise ValueError("this turn fails")
    if message["does"] == "remind":
        await ctx.schedule("tick", "remind", message["chat"], every=1, missed="all", overlap="queue")
    await ctx.post("room", {"what": "answer", "chat": message["chat"], "numbers": [one["n"] for one in messages]})


@agent.on_failure("chat")
async def apologise(ctx, failure):
    numbers = [one["n"] for one in failure.messages]
    await ctx.post("room", {"what": failure.cause, "chat": failure.payload["chat"], "numbers": numbers})


@agent.task("remind")
async def remind(ctx, chat):
    await ctx.post("room", {"what": "reminder", "chat": chat, "task": ctx.task})
