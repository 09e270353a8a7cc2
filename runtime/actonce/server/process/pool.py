"""The worker processes of one replica: started on demand, reused, and bounded."""

from __future__ import annotations

import asyncio  # noqa: TID251 - waits for real worker processes
import os
import threading  # noqa: TID251 - a lock, because several threads use the pool
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import Context

from actonce.core.errors import GateClosed, WorkerCrashed
from actonce.core.settings import Settings, fixed_slots
from actonce.model.run import Run
from actonce.server.process import exclusive
from actonce.server.process.child import END_S, WorkerProcess

WORKERS_MIN = 4
IDLE_S = 600.0
"""A worker without work for this long is ended."""


def workers_max(settings: Settings) -> int:
    """`Settings.process_workers`, with its default filled in."""
    cpus = os.process_cpu_count() or 1
    return settings.process_workers or min(max(WORKERS_MIN, cpus), max(1, fixed_slots(settings)))


class WorkerPool:
    """Use it on the handler loop, except for `kill`."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._permits = asyncio.Semaphore(size)
        self._workers: set[WorkerProcess] = set()
        self._idle: dict[WorkerProcess, asyncio.TimerHandle] = {}
        self._busy: dict[Run, WorkerProcess] = {}
        self.blocked: set[Run] = set()
        """The runs that wait for other tasks in the middle of a step, or with permits of a quota."""
        self._lock = threading.Lock()
        self._waiting = 0
        self._unloading = 0
        self._is_closed = False

    @property
    def has_room(self) -> bool:
        """Whether a run would get a worker at once."""
        return not self._permits.locked()

    @property
    def is_short(self) -> bool:
        """Whether a run waits for a worker that nobody is about to give up."""
        return self._waiting > self._unloading

    @property
    def may_be_deadlocked(self) -> bool:
        """Whether all workers are blocked, perhaps on the very runs that wait for one."""
        return self.is_short and len(self.blocked) >= self._size

    @contextmanager
    def unloading(self) -> Iterator[None]:
        """The block in which a handler that only waits gives up its worker."""
        self._unloading += 1
        try:
            yield
        finally:
            self._unloading -= 1

    async def acquire(self, run: Run) -> WorkerProcess:
        """Wait for a worker, in order of asking. Hand it back with `release`.

        Raises:
            WorkerCrashed: no process could be started.
            GateClosed: the replica has ended.
        """
        self._waiting += 1
        try:
            await self._permits.acquire()
        finally:
            self._waiting -= 1
        try:
            worker = self._start_exclusive() if run.spec.is_exclusive else self._take_idle() or self._start()
        except BaseException:
            self._permits.release()
            raise
        self._busy[run] = worker
        return worker

    def _take_idle(self) -> WorkerProcess | None:
        while self._idle:
            worker, timer = self._idle.popitem()  # the latest, so that the others can expire
            timer.cancel()
            if worker.is_usable:
                return worker
        return None

    def _start_exclusive(self) -> WorkerProcess:
        """Start a worker for a single attempt. In a full pool it replaces an idle one."""
        if len(self._workers) >= self._size and (idle := self._take_idle()) is not None:
            idle.kill()
        return self._start(grace_s=exclusive.GRACE_S)

    def _start(self, *, grace_s: float = 0.0) -> WorkerProcess:
        if self._is_closed:
            raise GateClosed("the replica has ended")
        try:
            worker = WorkerProcess(grace_s=grace_s)
        except OSError as error:
            raise WorkerCrashed(f"no worker process could be started: {error}") from None
        self._workers.add(worker)
        worker.ended.add_done_callback(lambda _: self._workers.discard(worker))
        return worker

    def release(self, run: Run, *, reuse: bool) -> None:
        """Take the run's worker back, if it has one. One that is killed counts towards the bound until it is gone."""
        self.blocked.discard(run)
        with self._lock:
            worker = self._busy.pop(run, None)
        if worker is None:
            return
        worker.listener = None
        worker.is_new = False
        if reuse and worker.is_usable and not run.spec.is_exclusive:
            self._idle[worker] = asyncio.get_running_loop().call_later(IDLE_S, worker.kill, context=Context())
            self._permits.release()
        else:
            worker.kill()
            worker.ended.add_done_callback(lambda _: self._permits.release())

    def kill(self, run: Run) -> None:
        """Kill the run's worker, if it has one. For the engine thread, since the handler loop may be blocked."""
        with self._lock:
            if (worker := self._busy.get(run)) is not None:
                worker.kill()

    async def close(self) -> None:
        """End all workers."""
        self._is_closed = True
        for timer in self._idle.values():
            timer.cancel()
        for worker in self._workers:
            worker.kill()
        if self._workers:
            await asyncio.wait([worker.ended for worker in self._workers], timeout=2 * END_S)
