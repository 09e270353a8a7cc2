"""Sync handlers in a simulation: each runs in a thread, and only while everything else waits for it."""

from __future__ import annotations

import sys
import traceback
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from queue import Empty, SimpleQueue
from threading import Thread  # noqa: TID251 - a sync handler needs a real thread
from typing import Any

from actonce.core.errors import GateClosed
from actonce.core.world import RunAsync, nothing

LAST_CALLS_MAX = 100
"""Async calls that a cancelled handler may still try."""
STALL_S = 30.0
"""Real seconds that the simulation waits for a thread before it prints a warning."""
DeferredResult = Callable[[], Any]
"""Returns the result, or raises the error."""


async def hand_over(work: Callable[[RunAsync], Any]) -> Any:
    """Run `work` in a thread, step by step: from one of its async calls to the next the whole simulation stands still.

    So it is as deterministic as `work` itself. If the caller is cancelled while an async call of `work` is under way,
    that call and all further ones fail: a thread that waited for ever would keep the whole simulation in memory.
    """
    calls: SimpleQueue[tuple[Callable[[], Coroutine[Any, Any, Any]] | None, DeferredResult]] = SimpleQueue()
    answers: SimpleQueue[DeferredResult] = SimpleQueue()

    def run_async(function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        calls.put((function, nothing))
        return answers.get()()

    def body() -> None:
        try:
            value = work(run_async)
        except BaseException as error:
            calls.put((None, _raising(error)))
        else:
            calls.put((None, lambda: value))

    thread = Thread(target=copy_context().run, args=(body,), daemon=True)  # as anyio does
    thread.start()
    while True:
        try:
            function, outcome = calls.get(timeout=STALL_S)
        except Empty:
            report_stall(thread)
            function, outcome = calls.get()
        if function is None:
            thread.join()
            return outcome()
        try:
            answer = await function()
        except Exception as error:
            answers.put(_raising(error))
        except BaseException:
            for _ in range(LAST_CALLS_MAX):
                answers.put(_raising(GateClosed("the handler was cancelled")))
                if calls.get()[0] is None:
                    thread.join()
                    break
            raise
        else:
            answers.put(_returning(answer))


def report_stall(thread: Thread) -> None:
    """Print the stack of a thread that stalls the simulation."""
    where = "".join(traceback.format_stack(sys._current_frames().get(thread.ident or 0), limit=5))
    why = "a plain handler works, or waits; if it waits for another one, as for a lock, that will never end"
    print(f"the simulation has stood still for {STALL_S:g} s: {why}:\n{where}", file=sys.stderr, flush=True)


def _returning(value: Any) -> DeferredResult:
    return lambda: value


def _raising(error: BaseException) -> DeferredResult:
    def fail() -> Any:
        raise error

    return fail
