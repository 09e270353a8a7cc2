"""Reaches the running handler's `Context` from wherever a framework runs our code.

That may be the handler's event loop, a worker thread, or an event loop that a sync handler has started for itself.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - crosses between event loops
from collections.abc import Awaitable, Callable

import anyio.to_thread

from actonce import ConfigError, Context, current_context


def run_blocking[Result](work: Callable[[Context], Awaitable[Result]]) -> Result:
    """Run `work(ctx)` on the handler's event loop, and block this thread until it ends.

    Raises:
        ConfigError: no handler runs here, or this is the thread of that loop.
    """
    context = current_context()
    if context is None:
        raise ConfigError("no Actonce task runs here")
    result: Result = context.from_thread(run_async, work)
    return result


async def run_async[Result](work: Callable[[Context], Awaitable[Result]]) -> Result:
    """Run `work(ctx)` on the handler's event loop, and wait without blocking the caller's loop."""
    context = current_context()
    if isinstance(context, Context):
        return await work(context)
    # A new task leaves this loop's cancel scopes behind. Through them, AnyIO would tie the handler loop's threads
    # to this loop if that one runs by `run_forever`, and their later results would be lost.
    return await anyio.to_thread.run_sync(run_blocking, lambda ctx: asyncio.ensure_future(work(ctx)))
