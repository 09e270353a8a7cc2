"""The interface between a replica and everything outside it.

Clock, randomness, ids, timers, disk, network and the handler runner come in as one `World`. The engine uses nothing
else of the machine, so the same engine runs in real processes and in seeded virtual time.
Everything here is called on the engine's thread unless it says otherwise.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the World's interface names the type
import random  # noqa: TID251 - the World's interface names the type
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, Protocol

from actonce.core.archive import ArchiveReader
from actonce.core.blob_store import BlobStore
from actonce.core.journal import Journal
from actonce.core.lock_service import LockError, Register
from actonce_transports import Link, Transport


def nothing(*_: object) -> None:
    """A callback that ignores its reply."""


@dataclass(frozen=True, slots=True)
class ProcessId:
    """Names one process so exactly that its death can be *proved* on the same host, and nowhere else."""

    host: str
    """Boot id and pid namespace: two processes with equal `host` can see each other in the process table."""
    pid: int
    started: int
    """Start time in clock ticks since boot: a reused pid has another."""


class Cancel(Protocol):
    """Handle of a timer or a job. Cancelling twice, or too late, does nothing."""

    def cancel(self) -> None: ...


RunAsync = Callable[[Callable[[], Coroutine[Any, Any, Any]]], Any]


class HandlerRunner(Protocol):
    """Runs handlers and sinks on the handler loop. They may block for minutes: the engine never waits for them."""

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The handler loop."""
        ...

    def start(self, job: Callable[[], Coroutine[Any, Any, None]]) -> Cancel:
        """Run `job` on the handler loop. Engine thread. Cancelling raises the backend's cancellation inside it."""
        ...

    async def plain(self, work: Callable[[RunAsync], Any]) -> Any:
        """Run blocking `work` in a thread and return its result. Called on the handler loop.

        `work` gets a function that runs an async function on the handler loop, blocks, and returns its result. If the
        caller is cancelled the thread keeps running, since it cannot be stopped.
        """
        ...

    def from_thread(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """Run an async function on the handler loop and block, in a thread that `plain` did not start."""
        ...

    def keep(self, task: asyncio.Task[Any]) -> None:
        """Have a task that outlasts its handler's cancellation end with the replica. Called on the handler loop."""
        ...

    def post(self, call: Callable[[], None]) -> None:
        """Schedule `call` on the handler loop. Engine thread."""
        ...

    def engine(self, call: Callable[[], None]) -> None:
        """Schedule `call` on the engine thread, in order. Safe from any thread."""
        ...

    def engine_lazily(self, call: Callable[[], None]) -> None:
        """As `engine`, without waking the thread: `call` may wait until just before the next call of `engine`."""
        ...

    def engine_batched(self, call: Callable[[], None]) -> None:
        """As `engine`, but `call` may wait a few milliseconds, so that frequent calls share one thread switch."""
        ...

    def after_handlers(self, call: Callable[[], None]) -> None:
        """Schedule `call` on the engine, behind the next calls of the handlers that earlier posts resume.

        Engine thread. A blocked handler loop delays it.
        """
        ...


class Locks(Protocol):
    """The engine's callback interface to the lock service. `actonce.core.lock_service` lists the guarantees.

    Each call replies once, on the engine, never from within the call, with the result or the error.
    """

    @property
    def where(self) -> str:
        """The URL without credentials, for messages."""
        ...

    def get(self, key: str, reply: Callable[[Register | LockError | None], None]) -> None:
        """Read a register."""
        ...

    def put(self, key: str, value: bytes, expected: int, reply: Callable[[int | LockError], None]) -> None:
        """Write it, if its revision is `expected`; the reply is the new revision."""
        ...


class Broker(Protocol):
    """The message broker through which this replica reaches its peers. See `actonce.mesh.isolation`."""

    @property
    def where(self) -> str:
        """The URL without credentials, for messages."""
        ...

    @property
    def problem(self) -> str:
        """Why there has been no recent round trip through it; "" if there has."""
        ...

    def carries(self, link: Link) -> bool:
        """Whether this link runs through it."""
        ...

    def serves(self, address: str) -> bool:
        """Whether this address is reached through it."""
        ...


class HandlerWorld(Protocol):
    """The part of a `World` that the calls of a handler use."""

    @property
    def rng(self) -> random.Random: ...

    @property
    def runner(self) -> HandlerRunner: ...

    def now(self) -> float:
        """Seconds on a clock that never goes back and counts suspend. For timeouts and leases. Any thread."""
        ...

    def wall(self) -> float:
        """Unix seconds, by the host's clock unless that is outvoted. Safety must not depend on it. Any thread."""
        ...

    def call_later(self, delay_s: float, call: Callable[[], None]) -> Cancel:
        """Run `call` after `delay_s`. Not earlier; perhaps much later."""
        ...


class World(HandlerWorld, Protocol):
    """The clock, randomness, disk, network and handler runner that a replica may use."""

    wall_base: float | None
    """While the other replicas outvote the host's clock, `wall` is this plus `now`: see `mesh/clock_vote.py`."""

    def host_wall(self) -> float:
        """Unix seconds by the host's clock, right or wrong. For heartbeats and warnings."""
        ...

    @property
    def journal(self) -> Journal: ...

    @property
    def archive(self) -> ArchiveReader: ...

    @property
    def blobs(self) -> BlobStore: ...

    @property
    def transport(self) -> Transport: ...

    @property
    def broker(self) -> Broker | None: ...

    @property
    def locks(self) -> Locks | None: ...

    @property
    def process(self) -> ProcessId: ...

    def new_id(self) -> str:
        """A fresh id that no replica ever made before: 26 letters and digits, roughly ordered by time."""
        ...

    def new_mutex(self) -> AbstractContextManager[object]:
        """A reentrant lock, for state that the threads of handlers read."""
        ...

    def call_soon(self, call: Callable[[], None]) -> None:
        """Run `call` in a later turn of the loop, in order of asking."""
        ...

    def disk_free_bytes(self) -> int | None:
        """A recent reading of the free space on the journal's disk, or None if it is unknown. Never blocks."""
        ...

    def process_stopped(self, process: ProcessId) -> bool:
        """Whether this process is known to be stopped from outside, as by SIGSTOP."""
        ...

    def process_gone(self, process: ProcessId) -> bool:
        """Whether it is *certain* that this process ended. False when it is not known."""
        ...
