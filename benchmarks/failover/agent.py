"""An agent whose steps and posts hang on one replica, so that a fault of that replica interrupts them.

The service is the folder `SERVICE`. It has a file for each order, with a line for each time that it was performed.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from actonce import Agent, CallableSink, Context
from actonce.lab.mesh import NAME

VICTIM = "c"

agent = Agent("shop")


def _file(name: str) -> Path:
    return Path(os.environ["SERVICE"], name)


async def hang_on_victim(order: str) -> None:
    if os.environ[NAME] == VICTIM:
        _file(f"{order}.hangs").touch()
        await asyncio.Event().wait()


def perform(order: str, key: str) -> None:
    with _file(order).open("a") as log:
        print(key, file=log)
    _file(key).write_text(order)


def look_up(key: str) -> str | None:
    return _file(key).read_text() if _file(key).exists() else None


async def lose_request(order: str, key: str) -> str:
    await hang_on_victim(order)
    perform(order, key)
    return order


async def lose_answer(order: str, key: str) -> str:
    perform(order, key)
    await hang_on_victim(order)
    return order


async def deduplicate(order: str, key: str) -> str:
    try:
        _file(key).touch(exist_ok=False)  # atomic, so it also holds for requests that overlap
    except FileExistsError:
        return order
    return await lose_answer(order, key)


agent.sink("declared", CallableSink(deduplicate, dedupe_window_s="24h", dedupe_concurrent=True, short_key=True))
agent.sink("undeclared", CallableSink(deduplicate, dedupe_window_s="24h", short_key=True))
agent.sink("found", CallableSink(lose_answer, lookup=look_up, lookup_lag_s=0, short_key=True))
agent.sink("absent", CallableSink(lose_request, lookup=look_up, lookup_lag_s=0, short_key=True))


@agent.task("order")
async def handle(ctx: Context, payload: dict[str, str]) -> object:
    case, order = payload["case"], payload["order"]
    if case == "step":
        return await ctx.step("work", lose_request, order, f"{order}.key")
    return await ctx.post(case, order)
