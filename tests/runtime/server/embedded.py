"""Real replicas in the test's own process, and an agent that gives them work."""

import asyncio
import dataclasses
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.agents import new_agent

from actonce import CallableSink, Context, Replica, SyncContext
from actonce.core.settings import LAN
from actonce.engine.engine import Engine

WAIT_S = 20
SOON = dataclasses.replace(LAN, retry_wait_s=0.01, drain_s=10.0)


class Work:
    """An agent whose handlers and sink write down what they do."""

    def __init__(self, name: str = "kevin") -> None:
        self.agent = new_agent(name)
        self.posts: list[str] = []
        self.attempts: list[int] = []
        self.begun, self.go = asyncio.Event(), asyncio.Event()
        self.block, self.blocked = threading.Event(), threading.Event()
        self.agent.sink("room", CallableSink(self.publish))
        self.agent.task("reply")(self.reply)
        self.agent.task("plain")(self.plain)
        self.agent.task("waits")(self.waits)
        self.agent.task("blocks")(self.blocks)
        self.agent.task("flaky", retries=2)(self.flaky)
        self.agent.task("slow", retries=1, timeout=0.05)(self.slow)
        self.agent.task("odd")(self.odd)

    async def publish(self, body: Any, key: str) -> Any:
        self.posts.append(key)
        return {"posted": body}

    async def reply(self, ctx: Context, payload: Any) -> Any:
        return await ctx.post("room", payload)

    def plain(self, ctx: SyncContext, payload: Any) -> Any:
        assert threading.current_thread() is not threading.main_thread()
        return [ctx.task, ctx.attempt, ctx.fence > 0, ctx.post("room", payload)]

    async def waits(self, ctx: Context, payload: Any) -> str:
        self.begun.set()
        await self.go.wait()
        return "done"

    async def blocks(self, ctx: Context, payload: Any) -> str:
        self.blocked.set()
        assert self.block.wait(WAIT_S)  # the whole event loop stands still
        return "done"

    async def flaky(self, ctx: Context, payload: Any) -> int:
        self.attempts.append(ctx.attempt)
        if ctx.attempt < 3:
            raise ValueError("not yet")
        return ctx.attempt

    async def slow(self, ctx: Context, payload: Any) -> None:
        self.attempts.append(ctx.attempt)
        await asyncio.Event().wait()

    async def odd(self, ctx: Context, payload: Any) -> Any:
        return {1, 2}


def replica(work: Work, folder: Path, name: str = "a", **options: Any) -> Replica:
    options = {"listen": "127.0.0.1:0", "new": name == "a", "settings": SOON, **options}
    return Replica(work.agent, name=name, data=folder / name, **options)


async def sees(replica: Replica, condition: Callable[[Engine], bool]) -> None:
    """Wait until the engine is in this condition; asks again after each of its steps."""
    async with asyncio.timeout(WAIT_S):
        while not await replica.inspect(condition):
            pass
