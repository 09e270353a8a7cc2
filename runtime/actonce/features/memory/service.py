"""The engine side of agent memory: limits, and the atomic commit of a handler's writes.

A handler's writes are buffered on the handler side and written with its outcome in one update, so both become known
together or not at all. A handler that fails, dies with its replica or loses its task has written nothing, and a rerun
does not count twice. Each side of a partition longer than the grace period runs the handler itself; their writes to one
location stay visible as a conflict.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from actonce.core.errors import MemoryFull, MemoryInvalid
from actonce.mesh.texts import Texts
from actonce.model.writes import Count, Put, Revision, Write
from actonce.storage.ledger import Ledger
from actonce_crdt import (
    AUTHORS_MAX,
    SHAPES,
    TEXT_CLIENTS_MAX,
    TEXT_PARTS_MAX,
    Cell,
    CellState,
    Tally,
    TallyState,
    ValueInvalid,
    pack_value,
    place,
    stamp_wall_s,
    unpack_value,
)

VALUE_BYTES_MAX: Final = 65_536
"""For one value, as msgpack."""
MEMORY_BYTES_MAX: Final = 8 * 1024 * 1024
"""For all values together, concurrent ones included."""
PLACES_MAX: Final = 100_000
"""Registers, counters, members, fields and items, those taken away included."""
TEXT_BYTES_MAX: Final = 262_144
"""For one text, as UTF-8."""
TEXTS_BYTES_MAX: Final = 4 * 1024 * 1024
"""For all texts together."""
NAME_BYTES_MAX: Final = 200
MEMBER_BYTES_MAX: Final = 256
VALUES_MAX: Final = 1_000
"""In conflict at one place, by what is known here."""
WRITES_MAX: Final = 1_000
"""Per task or operator command."""
COUNT_MAX: Final = (1 << 53) - 1


def pack_memory(value: object) -> bytes:
    """
    Raises:
        MemoryInvalid: not JSON-like, or above `VALUE_BYTES_MAX`.
    """
    try:
        packed = pack_value(value, name="value")
    except ValueInvalid as error:
        raise MemoryInvalid(f"this cannot be remembered: {error}") from None
    if len(packed) > VALUE_BYTES_MAX:
        raise MemoryInvalid(f"a value of {len(packed):,} bytes cannot be remembered: the limit is {VALUE_BYTES_MAX:,}")
    return packed


def check_text(what: str, text: object, limit: int) -> str:
    """
    Raises:
        MemoryInvalid: no text, empty, too long, or with control characters.
    """
    if not isinstance(text, str) or not text or not text.isprintable():
        raise MemoryInvalid(f"{what} is {text!r}: it must be printable text of at least one character")
    size = len(text.encode("utf-8", "replace"))
    if size > limit:
        raise MemoryInvalid(f"{what} has {size} bytes: the limit is {limit}")
    return text


@dataclass(frozen=True, slots=True)
class Value:
    """A value in memory, with its origin."""

    value: Any
    """JSON-like."""
    replica: str
    task: str
    """The task that wrote it, or "" for an operator."""
    at: float
    """Unix seconds, by the writer's clock, which is never behind what it had seen."""


def to_value(cell: Cell) -> Value:
    """The `Value` stored in a cell."""
    return Value(unpack_value(cell.value), cell.author, cell.task, stamp_wall_s(cell.stamp))


def _shape(write: Write) -> str:
    if isinstance(write, Put):
        return write.shape
    return "c" if isinstance(write, Count) else "t"


class Memory:
    """The memory of one replica: any thread reads, the engine writes.

    Reads from another thread see single values as they were a moment ago (lookups are atomic in CPython); two
    reads may be of different moments.
    """

    def __init__(self, *, ledger: Ledger, texts: Texts, name: str, journal: str, wall: Callable[[], float]) -> None:
        self._ledger = ledger
        self._name = name
        self._journal = journal
        self._wall = wall
        self.texts = texts

    @property
    def cells(self) -> Mapping[str, CellState]:
        """Place -> state."""
        return self._ledger.state.cells

    @property
    def tallies(self) -> Mapping[str, TallyState]:
        """Counter -> state."""
        return self._ledger.state.tallies

    @property
    def names(self) -> Sequence[str]:
        """All names, sorted."""
        return self._ledger.state.remembered

    def places(self, shape: str, name: str) -> Sequence[str]:
        """Keys of the places of this shape under a name, in no order."""
        return self._ledger.state.places(shape, name)

    def shape(self, name: str) -> str | None:
        """What is under this name: a key of `SHAPES`, or None. Two at once, after a partition: the first by letter."""
        return next((shape for shape in self._ledger.state.shapes(name) if self._holds(shape, name)), None)

    def _holds(self, shape: str, name: str) -> bool:
        """Whether anything is left there that was not taken away, and has not expired."""
        if shape in "ct":
            return shape == "c" or bool(self.texts.read(name).text)
        now_ms = int(self._wall() * 1000)
        return any(self.cells.get(key, CellState()).values(now_ms) for key in self.places(shape, name))

    def check(self, writes: Sequence[Write]) -> None:
        """Validate writes against the local state. Limits are per replica, so partitioned replicas may exceed them.

        Raises:
            MemoryInvalid: a name holds another type, or a text has no UTF-8 form.
            MemoryFull: a limit would be exceeded.
        """
        if len(writes) > WRITES_MAX:
            raise MemoryFull(f"more than {WRITES_MAX:,} writes at once: let another task do the rest")
        state = self._ledger.state
        shapes = dict[str, str]()
        for name, shape in dict.fromkeys((write.name, _shape(write)) for write in writes):
            plain = set(state.shapes(name)) <= {shape}  # the common case, in which no location needs checking
            current = shapes.setdefault(name, shape if plain else self.shape(name) or shape)
            if current != shape:
                raise MemoryInvalid(f"{name!r} is a {SHAPES[current]}: it cannot be used as a {SHAPES[shape]}")
        puts = [write for write in writes if isinstance(write, Put)]
        for put in puts:
            if len(put.seen) > AUTHORS_MAX:
                many = f"{len(put.seen):,} replicas of different names; {AUTHORS_MAX:,} can be told apart"
                raise MemoryFull(f"{put.name!r} was written by {many}: let replicas keep their names")
        added = sum(len(put.value) for put in puts)
        if added and state.cell_bytes + added > MEMORY_BYTES_MAX:
            full = f"{state.cell_bytes:,} of {MEMORY_BYTES_MAX:,} bytes"
            raise MemoryFull(f"memory has {full}: take something away first")
        self._check_texts([write for write in writes if isinstance(write, Revision)])
        count = len(state.cells) + len(state.tallies)
        new = sum(map(self._is_new, writes)) if count + len(writes) > PLACES_MAX else 0
        if new and count + new > PLACES_MAX:
            full = f"{count:,} of {PLACES_MAX:,} places, and keeps those of what is taken away"
            raise MemoryFull(f"memory has {full}: use names, fields and members that there are")

    def _is_new(self, write: Write) -> bool:
        """Whether it needs a place that there is not yet."""
        if isinstance(write, Count):
            return place("c", write.name) not in self.tallies
        member = write.member if isinstance(write, Put) else self._name
        return place(_shape(write), write.name, member) not in self.cells

    def _check_texts(self, revisions: Sequence[Revision]) -> None:
        grown = 0
        for one in revisions:
            try:
                size = len(one.text.encode())
                before = len(one.base.text.encode())
            except UnicodeEncodeError as error:
                why = f"it has no UTF-8 form ({error.reason})"
                raise MemoryInvalid(f"this cannot be written into a text: {why}") from None
            grown += size - before
            if size > max(before, TEXT_BYTES_MAX):
                raise MemoryFull(f"the text {one.name!r} would have {size:,} bytes: the limit is {TEXT_BYTES_MAX:,}")
        document = self.texts.document
        if grown > 0 and document.bytes + grown > TEXTS_BYTES_MAX:
            full = f"{document.bytes:,} of {TEXTS_BYTES_MAX:,} bytes"
            raise MemoryFull(f"the texts in memory have {full}: delete something first")
        if revisions and not document.has_room:
            most = f"by {TEXT_CLIENTS_MAX:,} process runs, or into {TEXT_PARTS_MAX:,} pieces"
            raise MemoryFull(f"texts were edited {most}, which is the limit")

    def write(self, writes: Sequence[Write], task: str) -> int:
        """Write all, now. On the engine. Returns the clock that must be durable."""
        clock = self._ledger.next_clock
        for write in writes:
            clock = self._ledger.write(self._record(write, task))
        return clock

    def _record(self, write: Write, task: str) -> Cell | Tally:
        stamp = self._ledger.stamp()
        if isinstance(write, Revision):
            delta = self.texts.edit(write.name, write.base.text, write.base.number, write.pieces)
            key = place("t", write.name, self._name)
            value = pack_value({"added": delta.added, "deleted": delta.taken})
            current = self.cells.get(key, CellState())
            return Cell(key, current.later(self._name, stamp), self._name, value, current.context(), 0, task)
        if isinstance(write, Put):
            member = write.member or (f"{stamp:016x}.{self._name}" if write.shape == "l" else "")
            key = place(write.shape, write.name, member)
            stamp = self.cells.get(key, CellState()).later(self._name, stamp)
            return Cell(key, stamp, self._name, write.value, write.seen, write.expires_ms, task)
        key = place("c", write.name)
        words = self.tallies.get(key, TallyState()).words
        mine = next((word for word in words if (word.author, word.journal) == (self._name, self._journal)), None)
        seq, plus, minus = (mine.seq, mine.plus, mine.minus) if mine is not None else (0, 0, 0)
        plus = min(plus + write.plus, COUNT_MAX)
        minus = min(minus + write.minus, COUNT_MAX)
        return Tally(key, stamp, self._name, self._journal, seq + 1, plus, minus, task)
