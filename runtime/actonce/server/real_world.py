"""The real `World`: this machine's clocks, entropy and process table, an asyncio loop's timers."""

from __future__ import annotations

import asyncio  # noqa: TID251 - this is the real World
import os
import random  # noqa: TID251 - this is the real World
import threading  # noqa: TID251 - this is the real World
import time  # noqa: TID251 - this is the real World
from collections.abc import Callable

from actonce.core.blob_store import BlobStore
from actonce.core.ulid import ENTROPY_BYTES, make_ulid
from actonce.core.world import Broker, Cancel, HandlerRunner, Locks, ProcessId
from actonce.server import host
from actonce.server.disk_space import DiskSpace
from actonce.storage.sqlite.journal import SqliteJournal
from actonce_transports import Transport


def steady_clock(system: object) -> int:
    """Choose the clock that dates promises, from those that the `time` module offers.

    Linux's monotonic clock stops while a laptop sleeps, and an old promise must not look fresh afterwards. The one
    on macOS keeps running, but derives from the wall clock and can step back with it. Its raw clock keeps running
    and cannot.
    """
    names = ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW", "CLOCK_MONOTONIC")
    clock: int = next((getattr(system, name) for name in names if hasattr(system, name)), 0)  # Windows has none
    return clock


_CLOCK = steady_clock(time)


def steady_now() -> float:
    """`World.now`, for code that has no world. All processes of a host read the same clock."""
    return time.clock_gettime(_CLOCK)


class RealWorld:
    """Made inside the engine's running loop."""

    def __init__(
        self,
        journal: SqliteJournal,
        blobs: BlobStore,
        transport: Transport,
        runner: HandlerRunner,
        locks: Locks | None,
        disk_space: DiskSpace,
        *,
        broker: Broker | None = None,
    ) -> None:
        self.broker = broker
        self._disk_space = disk_space
        self.journal = journal
        self.transport = transport
        self.runner = runner
        self.locks = locks
        self.archive = journal.archive
        self.blobs = blobs
        self.wall_base: float | None = None
        self.rng = random.Random(os.urandom(32))  # noqa: TID251 - this is the real World
        self.process = host.this_process()
        self._loop = asyncio.get_running_loop()

    def now(self) -> float:
        return time.clock_gettime(_CLOCK)

    def wall(self) -> float:
        base = self.wall_base
        return time.time() if base is None else base + self.now()

    def host_wall(self) -> float:
        return time.time()

    def new_id(self) -> str:
        return make_ulid(time.time(), os.urandom(ENTROPY_BYTES))  # noqa: TID251 - this is the real World

    def new_mutex(self) -> threading.RLock:
        return threading.RLock()

    def call_soon(self, call: Callable[[], None]) -> None:
        self._loop.call_soon(call)

    def call_later(self, delay_s: float, call: Callable[[], None]) -> Cancel:
        return self._loop.call_later(delay_s, call)

    def disk_free_bytes(self) -> int | None:
        """Expired rows free space only within the journal. That counts for at most half: the log cannot use it."""
        free = self._disk_space.free_bytes
        return None if free is None else free + min(free, self.journal.reusable_bytes)

    def process_gone(self, process: ProcessId) -> bool:
        return host.is_gone(process, self.process)

    def process_stopped(self, process: ProcessId) -> bool:
        return host.is_stopped(process, self.process)
