"""The real handler runner: handlers run in the user's event loop, and the engine in another thread.

A handler that blocks its loop for a minute stops other handlers and nothing else: heartbeats, gossip and the journal
continue. Code that holds the GIL for that long stops everything: see `gil_watch`.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs handlers on the users' loop
import contextlib
import logging
import math
import threading  # noqa: TID251 - tells the engine's thread from the handlers'
import time  # noqa: TID251 - the real runner measures real time
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import anyio.from_thread
import anyio.lowlevel
import anyio.to_thread

from actonce.core.errors import ConfigError, GateClosed, ReplicaFailed
from actonce.core.files import start_folder
from actonce.core.world import RunAsync
from actonce.server.gil_watch import GilWatch

log = logging.getLogger("actonce")

TURN_MAX = 1_000
"""Calls in one turn of a loop, so that heartbeats continue while a program submits 100,000 tasks at once."""
TURN_S = 0.05
"""The same bound in time, for when hundreds of handlers end together."""

BATCH_S = 0.005
"""The longest wait of a batched call."""

CANCELS_MAX = 3
CANCEL_S = 5.0
"""How long a cancelled handler has to clean up, before it is cancelled again."""


class Mailbox:
    """An ordered queue of calls from other threads to one loop. Calls that accumulate share one wake-up."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._context = copy_context()  # else what one handler or request set in its own would reach others
        self._calls: deque[Callable[[], None]] = deque()
        self._woken = False
        self._is_polling = False
        self._has_batched = False
        self._batched_at = -math.inf

    def put(self, call: Callable[[], None]) -> None:
        """Run `call` on the loop soon. Any thread. After the loop was closed: nothing."""
        self._calls.append(call)
        if not self._woken:
            self._woken = True  # a race here costs a second wake-up, never a lost one
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._run, context=self._context)

    def put_lazily(self, call: Callable[[], None]) -> None:
        """Queue `call` without a wake-up. It runs before whatever is put later."""
        self._calls.append(call)

    def put_batched(self, call: Callable[[], None]) -> None:
        """Run `call` within `BATCH_S`. While such calls keep coming, the loop polls for them and is not woken."""
        before, self._batched_at = self._batched_at, time.monotonic()
        if not self._is_polling and self._batched_at - before > BATCH_S:
            self.put(call)  # a poll would find nothing, and be a second wake-up
            return
        self._calls.append(call)
        self._has_batched = True
        if not self._is_polling:
            self._is_polling = True
            self.put(self._poll_later)

    def _poll_later(self) -> None:
        self._has_batched = False
        self._loop.call_later(BATCH_S, self._poll)

    def _poll(self) -> None:
        if self._has_batched:
            self._poll_later()
        else:
            self._is_polling = False
        self._run()  # last: it takes every call whose thread still saw us polling

    def _run(self) -> None:
        self._woken = False  # first: what is put from here on asks for another turn
        until = time.monotonic() + TURN_S
        for _ in range(min(len(self._calls), TURN_MAX)):
            self._calls.popleft()()
            if time.monotonic() >= until:
                break
        if self._calls and not self._woken:
            self._woken = True
            self._loop.call_soon(self._run, context=self._context)


class _Job:
    """A job on the handler loop that the engine can cancel. Its task is touched only on the handler loop."""

    def __init__(self, runner: ThreadRunner) -> None:
        self._runner = runner
        self._task: asyncio.Task[Any] | None = None
        self._began = False

    def begin(self, job: Callable[[], Coroutine[Any, Any, None]]) -> asyncio.Task[None]:
        """Create the task. Call it on the handler loop."""

        async def run() -> None:
            self._task = asyncio.current_task()  # not after `create_task`: an eager task may have ended by then
            self._began = True
            try:
                await job()
            finally:
                self._task = None  # the run outlives its job, and must not keep the task's context variables alive

        return asyncio.get_running_loop().create_task(run())

    def cancel(self) -> None:
        """From the engine. The task exists by then: `start` was posted before."""
        self._runner.post(self._cancel)

    def _cancel(self) -> None:
        if not self._began:
            # A task that is cancelled before its first step never runs at all, not even to report that it ended.
            asyncio.get_running_loop().call_soon(self._cancel)
        elif self._task is not None:
            self._task.cancel()


class ThreadRunner:
    """`HandlerRunner` between two threads. Made in the user's running loop."""

    def __init__(self, watch: GilWatch | None = None) -> None:
        self._watch = watch
        self.loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._token = anyio.lowlevel.current_token()
        # Slots bound what runs. A bound on threads besides would be a deadlock: waiting parents would hold them all.
        self._limiter = anyio.CapacityLimiter(math.inf)
        self._folder: Path | None = None
        with contextlib.suppress(OSError):  # it was deleted
            self._folder = Path.cwd()
        variables = copy_context()
        variables.run(start_folder.set, self._folder)
        self._handler_mailbox = variables.run(Mailbox, self.loop)
        self._engine_mailbox: Mailbox | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closed = False

    def attach(self, engine: asyncio.AbstractEventLoop) -> None:
        """The engine's loop runs now."""
        self._engine_mailbox = Mailbox(engine)

    def start(self, job: Callable[[], Coroutine[Any, Any, None]]) -> _Job:
        """As in `HandlerRunner`."""
        if self.loop.is_closed():  # else the others would leave us tasks that never run
            raise ReplicaFailed("the event loop that began the replica was closed, and no handler can run")
        handle = _Job(self)

        def begin() -> None:
            self.keep(handle.begin(job))

        self.post(begin)
        return handle

    async def plain(self, work: Callable[[RunAsync], Any]) -> Any:
        """As in `HandlerRunner`."""
        if self._watch is not None:
            work = partial(self._watch.call, work)
        return await anyio.to_thread.run_sync(work, self.from_thread, abandon_on_cancel=True, limiter=self._limiter)

    def from_thread(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """Run a coroutine for a sync handler's thread, which can outlive its job, or for a thread that it started."""
        if threading.get_ident() == self._thread:
            raise ConfigError("this ctx blocks, as the event loop must not: an async function needs an async handler")

        async def run() -> Any:
            if self._closed:
                raise GateClosed("the replica has ended")
            task = asyncio.current_task()
            assert task is not None
            self.keep(task)
            start_folder.set(self._folder)  # the threads of a pool inherit no variables
            return await function()

        return anyio.from_thread.run(run, token=self._token)

    def keep(self, task: asyncio.Task[Any]) -> None:
        """As in `HandlerRunner`."""
        self._tasks.add(task)  # the loop itself keeps only a weak reference
        task.add_done_callback(self._tasks.discard)

    def post(self, call: Callable[[], None]) -> None:
        """As in `HandlerRunner`."""
        self._handler_mailbox.put(call)

    def engine(self, call: Callable[[], None]) -> None:
        """As in `HandlerRunner`."""
        assert self._engine_mailbox is not None, "the engine has not started"
        self._engine_mailbox.put(call)

    def engine_lazily(self, call: Callable[[], None]) -> None:
        """As in `HandlerRunner`."""
        assert self._engine_mailbox is not None, "the engine has not started"
        self._engine_mailbox.put_lazily(call)

    def engine_batched(self, call: Callable[[], None]) -> None:
        """As in `HandlerRunner`."""
        assert self._engine_mailbox is not None, "the engine has not started"
        self._engine_mailbox.put_batched(call)

    def after_handlers(self, call: Callable[[], None]) -> None:
        """As in `HandlerRunner`."""

        def follow_resumed_tasks() -> None:
            self.loop.call_soon(self.engine, call)

        self.post(follow_resumed_tasks)

    async def close(self) -> None:
        """Cancel the remaining tasks and wait for them, including those that sync handlers would wait for forever.

        A handler may make a last call to the engine, which no longer answers, or may ignore its cancellation. So it
        is cancelled again, and finally abandoned.
        """
        self._closed = True
        for _ in range(CANCELS_MAX):
            for task in self._tasks:
                task.cancel()
            if self._tasks:
                await asyncio.wait(self._tasks, timeout=CANCEL_S)
        if self._tasks:
            log.warning("handlers that did not end, though cancelled %d times: %d", CANCELS_MAX, len(self._tasks))
