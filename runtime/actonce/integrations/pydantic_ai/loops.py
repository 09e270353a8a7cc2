"""Carries calls between the handler loop and the loop that `run_sync` starts in the thread of a sync handler."""

from __future__ import annotations

import asyncio  # noqa: TID251 - `run_sync` has an event loop of its own
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from pydantic_ai.agent import AbstractAgent

from actonce import Context, SyncContext, current_context
from actonce.integrations.handler_loop import run_async


async def on_handler_loop[Result](work: Callable[[Context], Awaitable[Result]]) -> Result:
    """Run `work(ctx)` on the handler loop. Cancelling this cancels the work."""
    context = current_context()
    if isinstance(context, Context):
        return await work(context)
    started: Future[asyncio.Task[Any]] = Future()

    async def tracked(ctx: Context) -> Result:
        task = asyncio.current_task()
        assert task is not None
        started.set_result(task)
        return await work(ctx)

    try:
        return await run_async(tracked)
    except asyncio.CancelledError:
        started.add_done_callback(lambda _: _cancel(started.result()))
        raise


def _cancel(task: asyncio.Task[Any]) -> None:
    if not task.done():
        task.get_loop().call_soon_threadsafe(task.cancel)


def bound_to_this_loop[Result](
    function: Callable[[], Coroutine[Any, Any, Result]],
) -> Callable[[], Coroutine[Any, Any, Result]]:
    """A function for the handler loop that runs `function` on the current one, to which the run's objects belong."""
    if not isinstance(current_context(), SyncContext):
        return function
    loop = asyncio.get_running_loop()

    async def call() -> Result:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(function(), loop))

    return call


def is_ordered(context: Context | SyncContext) -> bool:
    """Whether the agent runs that start here do so in the same order in every replay."""
    if isinstance(context, Context) or not context.in_main_flow:
        return context.in_main_flow
    task = asyncio.current_task()  # that of `run_sync` does nothing before the run; the user's own may race with others
    return task is not None and getattr(task.get_coro(), "cr_code", None) is AbstractAgent.run.__code__
