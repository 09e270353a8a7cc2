"""Lets a messenger's user answer the agent loop's `approve`, which a signal can still answer too."""

from __future__ import annotations

import asyncio  # noqa: TID251 - anyio warns of a task that is cancelled before it begins
from collections.abc import Awaitable, Callable

Verdict = Callable[[], Awaitable[bool]]

OPTIONS = ["Approve", "Deny"]


async def first_verdict(from_user: Verdict, from_signal: Verdict) -> bool:
    """Return the answer that comes first, or raise the error. The other wait is withdrawn."""
    outcomes: asyncio.Queue[bool | Exception] = asyncio.Queue()

    async def wait(verdict: Verdict) -> None:
        try:
            outcomes.put_nowait(await verdict())
        except Exception as error:  # a task group would wrap it
            outcomes.put_nowait(error)

    async with asyncio.TaskGroup() as group:
        branches = [group.create_task(wait(from_user)), group.create_task(wait(from_signal))]
        first = await outcomes.get()
        for branch in branches:
            branch.cancel()
    if isinstance(first, Exception):
        raise first
    return first
