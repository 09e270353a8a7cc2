"""An event loop whose clock its caller moves. Unlike the simulator's, it also serves real threads and sockets."""

from __future__ import annotations

import asyncio  # noqa: TID251 - this is the harness's loop
import gc
import math
import selectors
import sys
import threading  # noqa: TID251 - the loop also serves real threads
import time  # noqa: TID251 - measures how long it has waited for real threads and sockets
from collections.abc import Callable, Iterator
from pathlib import Path
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType
from typing import Any

import anyio.to_thread

from actonce.testing.threads import ThreadCalls

TURNS_MAX = 1_000
"""Turns in one `run_ready`, since code that polls with `sleep(0)` never lets the loop become idle."""
WRAPPERS = {"anext_awaitable", "async_generator_asend", "async_generator_athrow", "coroutine_wrapper"}
"""Python's awaitables that have no attribute for what they wrap."""
WAITING_IN = {"threading.py", "selectors.py", "thread.py"}
"""A thread whose innermost frame is in one of these files of the standard library waits for work."""


class _Selector(selectors.DefaultSelector):
    """Never blocks the loop: where that would wait, it stops."""

    loop: ManualLoop
    turns = 0
    next_timer_s = math.inf

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        events = super().select(0)
        self.turns += 1
        if self.turns >= TURNS_MAX:
            self.next_timer_s = 0.0
            self.loop.stop()
        elif not events and timeout != 0:
            self.next_timer_s = math.inf if timeout is None else timeout
            self.loop.stop()
        return events

    def wait(self, limit_s: float) -> None:
        """Block until a socket is ready or a thread wakes the loop."""
        super().select(limit_s)


class ManualLoop(asyncio.SelectorEventLoop):
    """Its time stands still unless `virtual_s` is raised."""

    def __init__(self) -> None:
        self.virtual_s = 0.0
        self.skipped_s = 0.0
        """The part of `virtual_s` that the steady clocks of the replicas do not show."""
        self._stopper = _Selector()
        self._stopper.loop = self
        super().__init__(self._stopper)
        self._clock_resolution = 1e-6
        self._own_sockets = len(self._stopper.get_map())
        self._in_executor: set[asyncio.Future[Any]] = set()
        self._unrelated_threads = _active_threads()
        self.thread_calls = ThreadCalls()
        self.set_default_executor(self.thread_calls.pool)

    def time(self) -> float:
        return self.virtual_s

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        future = super().run_in_executor(executor, func, *args)
        self._in_executor.add(future)
        future.add_done_callback(self._in_executor.discard)
        return future

    def release(self) -> None:
        """Wait for the handlers' threads, and close."""
        self.thread_calls.close()
        self.close()

    def run_ready(self) -> float:
        """Run all that is ready. Returns the time to the next timer, or 0 if more is ready."""
        self._stopper.turns = 0
        self.run_forever()
        return self._stopper.next_timer_s

    def wait_in_real_time(self, limit_s: float) -> None:
        """Wait for a thread or a socket, and move the clock by as long as that took."""
        began = time.perf_counter()
        self._stopper.wait(limit_s)
        self.virtual_s += min(limit_s, time.perf_counter() - began)

    def awaits_outside(self, *, tracked: Callable[..., Any]) -> bool:
        """Whether a task may be waiting for a thread or a socket, so that a jump of the clock would time it out.

        Args:
            tracked: a coroutine function whose threads the caller keeps track of.
        """
        if self._in_executor or len(self._stopper.get_map()) > self._own_sockets:
            return True
        for task in asyncio.all_tasks(self):
            awaited = {frame.f_code for frame in awaited_frames(task)}
            if anyio.to_thread.run_sync.__code__ in awaited and tracked.__code__ not in awaited:
                return True
        return bool(_active_threads() - self._unrelated_threads - {threading.get_ident()})


def awaited_frames(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    """The frames of a suspended task, outermost first."""
    awaited: object = task.get_coro()
    while True:
        while type(awaited).__name__ in WRAPPERS:
            awaited = next(iter(gc.get_referents(awaited)), None)
        if isinstance(awaited, CoroutineType):
            frame, awaited = awaited.cr_frame, awaited.cr_await
        elif isinstance(awaited, AsyncGeneratorType):
            frame, awaited = awaited.ag_frame, awaited.ag_await
        elif isinstance(awaited, GeneratorType):  # an `__await__` method
            frame, awaited = awaited.gi_frame, awaited.gi_yieldfrom
        else:
            frame = None
        if frame is None:
            return
        yield frame


def _active_threads() -> set[int]:
    frames = sys._current_frames()
    return {thread for thread, frame in frames.items() if Path(frame.f_code.co_filename).name not in WAITING_IN}
