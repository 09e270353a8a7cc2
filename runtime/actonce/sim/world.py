"""The simulated `World` of one process run of one replica."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
import random  # noqa: TID251 - draws only from seeded generators
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from actonce.core.errors import ConfigError
from actonce.core.world import Cancel, ProcessId, RunAsync
from actonce.sim.blobs import SimBlobStore
from actonce.sim.disk import Disk, SimJournal
from actonce.sim.locks import LockStore, SimLocks, SimLockService
from actonce.sim.network import Network, SimTransport
from actonce.sim.plain import hand_over
from actonce.sim.process import Hold, Process

EPOCH_S = 1_700_000_000.0
BOOTED_S = 1_000.0


class _Job:
    """A handler in the virtual loop."""

    def __init__(self, process: Process, job: Callable[[], Coroutine[Any, Any, None]], block: Hold) -> None:
        async def run() -> None:
            unblocked = asyncio.Event()
            block.run(unblocked.set)
            await unblocked.wait()
            self._began = True
            await job()

        self._process = process
        self._block = block
        self._began = False
        self.task = process.loop.create_task(run(), eager_start=False)  # never inside the engine's own turn

    def cancel(self) -> None:
        self._process.guard(self._cancel)

    def _cancel(self) -> None:
        if self._began:
            self.task.cancel()
        else:  # like the real runner: a task cancelled before its first step would never report its end
            self._process.call_soon(partial(self._block.run, self._cancel))


class SimRunner:
    """Handlers in the same virtual loop."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self.loop = process.loop
        self._jobs: set[_Job] = set()  # the loop itself keeps only weak references to tasks
        self._lazy: list[Callable[[], None]] = []
        self.block = Hold(process)
        """While it holds, no handler begins, and none gets an answer from the engine."""

    def start(self, job: Callable[[], Coroutine[Any, Any, None]]) -> Cancel:
        handle = _Job(self._process, job, self.block)
        self._jobs.add(handle)
        handle.task.add_done_callback(lambda task: self._ended(handle, task))
        return handle

    def _ended(self, handle: _Job, task: asyncio.Task[None]) -> None:
        self._jobs.discard(handle)
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._process.dead:  # now, and not when the collector finds the task
            self._process.loop.call_exception_handler({"message": "a job raised", "exception": error})

    async def plain(self, work: Callable[[RunAsync], Any]) -> Any:
        return await hand_over(work)

    def from_thread(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        raise ConfigError("a simulation cannot run calls from a thread that the handler started")

    def keep(self, task: asyncio.Task[Any]) -> None:
        pass  # its handler refers to it, and a dead process gives it no more answers

    def post(self, call: Callable[[], None]) -> None:
        self._process.call_soon(partial(self.block.run, call))

    def engine(self, call: Callable[[], None]) -> None:
        for earlier in self._lazy:
            self._process.call_soon(earlier)
        self._lazy.clear()
        self._process.call_soon(call)

    def engine_lazily(self, call: Callable[[], None]) -> None:
        self._lazy.append(call)

    def engine_batched(self, call: Callable[[], None]) -> None:
        self.engine(call)

    def after_handlers(self, call: Callable[[], None]) -> None:
        self.post(lambda: self._process.call_soon(lambda: self.engine(call)))


class SimWorld(Process):
    """A process with a clock of its own, and everything that the engine asks for."""

    def __init__(
        self,
        network: Network,
        disk: Disk,
        name: str,
        rng: random.Random,
        pid: int,
        gone: Callable[[ProcessId], bool],
        locks: LockStore,
        stopped: Callable[[ProcessId], bool] = lambda process: False,
    ) -> None:
        super().__init__(network.loop, name)
        self.rng = rng
        self.process = ProcessId("simulated host", pid, pid)
        self.wall_offset_s = 0.0
        self.wall_base: float | None = None
        self.skipped_s = 0.0
        """Idle time that the whole simulation has skipped. Only wall clocks show it."""
        self._disk = disk
        self._gone = gone
        self._stopped = stopped
        self.holds_gil = False
        """It is paused by its own code, which no process table shows."""
        self._ids = 0
        self.journal = SimJournal(self, disk)
        self.archive = disk.archive
        self.blobs = SimBlobStore(self, disk.blobs, lambda: disk.rng.uniform(*disk.sync_s))
        self.transport = SimTransport(network, self, name)
        self.broker = network.broker_of(name)
        self.runner = SimRunner(self)
        self.locks = SimLocks(self, SimLockService(locks, name))
        self.on_kill.append(self.transport.kill)

    def now(self) -> float:
        return self.loop.time() * self.rate + BOOTED_S

    def wall(self) -> float:
        base = self.wall_base
        return self.host_wall() if base is None else base + self.now()

    def host_wall(self) -> float:
        return EPOCH_S + self.loop.time() + self.wall_offset_s + self.skipped_s

    def new_id(self) -> str:
        self._ids += 1
        return f"{self.name}-{self.process.pid}-{self._ids:06d}"

    def disk_free_bytes(self) -> int | None:
        return self._disk.free_bytes

    def process_gone(self, process: ProcessId) -> bool:
        return self._gone(process)

    def process_stopped(self, process: ProcessId) -> bool:
        return self._stopped(process)
