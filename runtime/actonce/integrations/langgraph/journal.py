"""The records of one run of a graph, written as steps so that the task's next owner has them.

Memory commits only with the task's result. Until then, the journal is what survives a takeover: the next owner applies
it to the thread and has LangGraph resume from there.

LangGraph's resume takes the latest checkpoint as approved: it passes `interrupt_before`, and offers the stored answer
to the next `interrupt`. So some records are held back until resuming from them is safe, or until the run ends:

- A checkpoint, until it is *entered*: a task has begun or finished after it. Otherwise the next owner resumes from its
  parent, whose writes are all there, and reaches it again without running a node.
- Interrupts, errors and the writes of a `Command`, until their checkpoint is *left*: its successor is entered.
- Writes to the store, until the node or tool call that made them has finished, since it would make them again.
- What a node or a tool call streams, for the same reason.
- The result of a node or a tool call, while it is *blocked*: see `mutations.py`.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - LangGraph runs on asyncio alone
import threading  # noqa: TID251 - LangGraph runs nodes in threads of its own
from collections.abc import Container, Iterable
from dataclasses import dataclass
from typing import Any

from actonce import Context, Step
from actonce.integrations.langgraph.records import (
    Checkpoint,
    Chunks,
    End,
    Failure,
    Note,
    Record,
    Ref,
    Segment,
    unpack_segment,
)
from actonce.integrations.langgraph.values import Values

STEP_NAME = "langgraph"
SEALED = "sealed"


def left(checkpoint_id: str) -> str:
    """The event that a checkpoint's successor was entered. A plain id stands for its own entry, or a task's end."""
    return f"left {checkpoint_id}"


def next_checkpoint(namespace: str) -> str:
    """Stands for the entry of a graph's next checkpoint, until that has an id."""
    return f"next {namespace}"


def first_step(origin: str) -> Step:
    """The step with which a task's first run of a thread begins."""
    return Step(STEP_NAME, key=f"{origin}.1.0")


@dataclass(slots=True)
class _Held:
    record: Record
    until: tuple[str, ...]
    """Any of these events releases it. Without any, it goes into the next step."""


class Journal:
    """Any thread may add records. Steps are read and written on the handler's event loop."""

    def __init__(self, *, name: str, values: Values, stored: Container[Ref], lock: threading.RLock) -> None:
        self.name = name
        self.debt: Any = None
        """The mark of its first step."""
        self.is_ended = False
        self.is_advancing = False
        """The graph is running, as opposed to waiting for the reader of its stream."""
        self.blocked: dict[str, set[str]] = {}
        """By its cause, the finished work that does not count as released."""
        self._values = values
        self._stored = stored
        self.lock = lock
        self._written: set[Ref] = set()
        self._steps = 0
        self._held: list[_Held] = []
        self._events: set[str] = set()
        self._chunks: list[Ref] = []
        self._writing = asyncio.Lock()
        self._error: BaseException | None = None

    async def read(self, context: Context) -> list[Record]:
        """What earlier attempts recorded."""
        records: list[Record] = []
        while await context.has_step(self._next_step()):
            segment = unpack_segment(await context.step(self._next_step(), _recorded, b""))
            self._steps += 1
            self._written.update(segment.nodes)
            with self.lock:
                self._values.adopt(segment.nodes)
            records += (*segment.records, *segment.notes)
        self.is_ended = any(isinstance(record, End) for record in records)
        return records

    def add(self, record: Record, *, until: tuple[str, ...] = ()) -> None:
        """Queue a record for `flush`."""
        with self.lock:
            self._held.append(_Held(record, until))

    def add_chunk(self, chunk: Ref) -> None:
        """Note what the graph has streamed."""
        with self.lock:
            self._chunks.append(chunk)

    def close_chunks(self, after: str | None) -> bool:
        """Queue the chunks of a superstep that has ended, in place of its early ones. Returns whether it had any."""
        with self.lock:
            self._held = [held for held in self._held if not _is_early(held.record)]
            chunks = self._chunks
            self._chunks = []
            if chunks:
                self.add(Chunks(after=after, chunks=chunks))
            return bool(chunks)

    def rename(self, event: str, new: str) -> None:
        """Have the records that wait for one event wait for another."""
        with self.lock:
            for held in self._held:
                if event in held.until:
                    held.until = tuple(new if one == event else one for one in held.until)

    def release(self, events: Iterable[str]) -> None:
        """These checkpoints were entered, or these tasks and calls have finished."""
        with self.lock:
            self._events.update(events)

    def end(self, failure: Failure | None = None) -> None:
        """Queue the end of the run, for `seal`. Later calls do nothing."""
        with self.lock:
            if not self.is_ended:
                self.is_ended = True
                self.add(Chunks(after=None, chunks=self._chunks), until=(SEALED,))
                self.add(End(failure), until=(SEALED,))

    def seal(self) -> None:
        """Release every record, the end included. From then on, a replay gets this end, even if it is a failure."""
        self.end()
        with self.lock:
            self._held = [held for held in self._held if not _is_early(held.record)]
            self.release([SEALED])

    async def flush(self, context: Context) -> None:
        """Write the released records as one step, after any step that is being written."""
        async with self._writing:
            if self._error is not None:  # its records are missing, and later ones may build on them
                raise self._error
            with self.lock:
                segment = self._values.segment(self._take_released(), self._stored, self._written)
            if not segment.records:
                return
            try:
                await context.step(self._next_step(), _recorded, _with_notes_apart(segment).pack())
            except BaseException as error:
                self._error = error
                raise
            self._steps += 1
            self._written.update(segment.nodes)

    def _take_released(self) -> list[Record]:
        for held in reversed(self._held):
            record = held.record
            if isinstance(record, Checkpoint) and record.parent and self._is_released(held):
                self._events.update((record.parent, left(record.parent)))
        released = [held.record for held in self._held if self._is_released(held)]
        self._held = [held for held in self._held if not self._is_released(held)]
        return released

    def _is_released(self, held: _Held) -> bool:
        events = self._events.intersection(held.until).difference(*self.blocked.values())
        return SEALED in self._events or not held.until or bool(events)

    def _next_step(self) -> Step:
        step = Step(STEP_NAME, key=f"{self.name}.{self._steps}")
        step._debt = None if self._steps else self.debt
        return step


def _with_notes_apart(segment: Segment) -> Segment:
    notes = tuple(record for record in segment.records if isinstance(record, Note))
    others: list[Record] = [record for record in segment.records if not isinstance(record, Note)]
    return Segment(records=others, nodes=segment.nodes, notes=notes)


def _is_early(record: Record) -> bool:
    return isinstance(record, Chunks) and record.early is not None


async def _recorded(packed: bytes) -> bytes:
    return packed
