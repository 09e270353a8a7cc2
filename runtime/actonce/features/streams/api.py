"""The caller's side of streams: `ctx.emit` in a handler, and the iterator of a reader."""

from __future__ import annotations

import threading  # noqa: TID251 - a lock, for the threads of a plain handler
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from functools import partial
from typing import Any, Protocol

import anyio.lowlevel

from actonce.core.errors import ActonceError, PayloadTooLarge
from actonce.core.streams import EVENT_BYTES_MAX
from actonce.core.values.payloads import pack_payload
from actonce.core.world import HandlerRunner
from actonce.features.streams.buffer import Emitted, EventQueue
from actonce.features.streams.readers import Ended, Position, Reading
from actonce.model.run import Run
from actonce_crdt import unpack_value


class _Checkpoint:
    """Lets other coroutines run if it is awaited. Unlike a coroutine, it need not be."""

    def __await__(self) -> Generator[Any]:
        return anyio.lowlevel.checkpoint().__await__()


CHECKPOINT: Awaitable[None] = _Checkpoint()


def pack_event(event: object) -> bytes:
    """Raises `PayloadInvalid` or `PayloadTooLarge` for an event that cannot be emitted."""
    data = pack_payload("the event", event)
    if len(data) > EVENT_BYTES_MAX:
        limit = f"the limit is {EVENT_BYTES_MAX:,} bytes: emit it in parts"
        raise PayloadTooLarge(f"the event has {len(data):,} bytes; {limit}")
    return data


class StreamWriter(Protocol):
    """What a handler needs of `Streams`."""

    def append(self, run: Run, emitted: EventQueue) -> None: ...

    def step_retried(self, run: Run, label: str) -> None: ...


class Emitter:
    """Hands the events of one run to the engine, in order and in batches, the first at once. Any thread may use it."""

    def __init__(self, *, runner: HandlerRunner, streams: StreamWriter, run: Run) -> None:
        self._runner = runner
        self._streams = streams
        self._run = run
        self._lock = threading.Lock()
        self._pending: EventQueue | None = None
        self._has_emitted = False

    def emit(self, event: object, step: str) -> bytes:
        """Return the event as it was packed.

        Raises:
            PayloadInvalid, PayloadTooLarge: the event was not emitted.
        """
        data = pack_event(event)
        with self._lock:
            if self._pending is None:
                self._pending = EventQueue()
                hand_over = self._runner.engine_batched if self._has_emitted else self._runner.engine
                self._has_emitted = True
                # Under the lock, so that it precedes any thread's next call to the engine.
                hand_over(partial(self._flush, self._pending))
            self._pending.append(Emitted(data=data, step=step))
        return data

    def withdraw(self, step: str) -> None:
        """Take back what a step has emitted so far."""
        with self._lock:
            self._pending = None  # later events must not join a batch that reaches the engine before this
            self._runner.engine(partial(self._streams.step_retried, self._run, step))

    def _flush(self, batch: EventQueue) -> None:
        with self._lock:
            if self._pending is batch:
                self._pending = None
        self._streams.append(self._run, batch)


async def follow(read: Callable[[Position], Awaitable[Reading]]) -> AsyncGenerator[Any]:
    """Yield the values and resets of a stream, with `read` as the way to `StreamReaders.read`."""
    position = Position()
    while not isinstance(batch := await read(position), Ended):
        if isinstance(batch, ActonceError):
            raise batch
        if batch.reset is not None:
            yield batch.reset
        for data in batch.events:
            yield unpack_value(data)
        position = batch.position
