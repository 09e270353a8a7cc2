"""`ctx.memory`: the agent's memory as a handler sees it, overlaid with its own writes, which commit on success."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from threading import RLock
from typing import Any

from actonce.core.errors import MemoryFull, MemoryInvalid
from actonce.core.naming import parse_duration_s
from actonce.features.memory.service import (
    COUNT_MAX,
    MEMBER_BYTES_MAX,
    NAME_BYTES_MAX,
    VALUES_MAX,
    Memory,
    Value,
    check_text,
    pack_memory,
    to_value,
)
from actonce.features.steps.api import inside
from actonce.model.merges import Merge
from actonce.model.run import Run
from actonce.model.writes import Context, Count, Put, Revision, Write
from actonce_crdt import Cell, CellState, TallyState, Version, parse_place, place, unpack_value
from actonce_crdt.drafts import Draft, difference


class MemoryView:
    """The agent's memory: a dict-like view of registers, plus `counter`, `set`, `map`, `list` and `text`.

    Reads return copies of what this replica knows now. Writes by tasks elsewhere arrive with their results. A handler's
    writes are private until it returns, and are discarded if it fails or loses its task.

    A write replaces what was there when the handler last read that location (or when it wrote, if it never read).
    Concurrent writes are kept beside it as a conflict: reads return the latest, `conflicts` returns all, and the next
    write replaces all that it has seen. If the agent declares a merge for the name, a write after an ordinary read
    replaces only the value that was read, and the rest is merged. `del` removes all values.
    """

    def __init__(
        self, memory: Memory, run: Run, wall: Callable[[], float], merges: Mapping[str, Merge] | None = None
    ) -> None:
        self._memory = memory
        self._run = run
        self._wall = wall
        self._merges = tuple((merges or {}).values())
        self._seen: dict[str, Context] = {}
        self._drafts: dict[str, tuple[Version, Draft]] = {}
        self._lock = RLock()
        """Held across each read-modify-write of the pending writes, because a sync handler may use threads."""

    def __getitem__(self, name: str) -> Any:
        found = self._read("r", name)
        if found is None:
            raise KeyError(name)
        return found[0]

    def get(self, name: str, default: object = None) -> Any:
        """Return the register's value (the latest of concurrent ones), or `default`."""
        found = self._read("r", name)
        return default if found is None else found[0]

    def __contains__(self, name: str) -> bool:
        return self._read("r", name) is not None

    def __setitem__(self, name: str, value: object) -> None:
        self.put(name, value)

    def __delitem__(self, name: str) -> None:
        self._remove("r", name)

    def put(self, name: str, value: object, *, ttl: str | float | None = None) -> None:
        """Store a value. With `ttl` (seconds, or a string such as "1h") it expires by the reader's wall clock.

        Raises:
            MemoryInvalid: the value cannot be stored, or the name holds another type.
            MemoryFull: a limit would be exceeded.
        """
        self._write("r", name, "", pack_memory(value), ttl)

    def conflicts(self, name: str) -> Sequence[Value]:
        """Return the register's concurrent values, the one that reads return first. Empty if there is no conflict."""
        key = place("r", check_text("the name", name, NAME_BYTES_MAX))
        if self._own(key) is not None:
            return []
        state = self._memory.cells.get(key, CellState())
        self._seen[key] = state.context()
        cells = state.different(int(self._wall() * 1000))
        return [to_value(cell) for cell in cells] if len(cells) > 1 else []

    def source(self, name: str) -> Value | None:
        """Return the register's value with the replica, time and task that wrote it.

        Return None if there is no value, or if this handler has written the register itself.
        """
        key = place("r", check_text("the name", name, NAME_BYTES_MAX))
        cells = self._values(key)
        return to_value(cells[0]) if cells and self._own(key) is None else None

    def counter(self, name: str) -> MemoryCounter:
        """Return the counter of this name."""
        return MemoryCounter(self, check_text("the name", name, NAME_BYTES_MAX))

    def set(self, name: str) -> MemorySet:
        """Return the set of strings of this name. A member that is added and removed concurrently stays."""
        return MemorySet(self, check_text("the name", name, NAME_BYTES_MAX))

    def map(self, name: str) -> MemoryMap:
        """Return the map of this name. Its keys are strings, and each field is a register."""
        return MemoryMap(self, check_text("the name", name, NAME_BYTES_MAX))

    def text(self, name: str) -> MemoryText:
        """Return the text of this name. Concurrent edits are merged without losing any."""
        return MemoryText(self, check_text("the name", name, NAME_BYTES_MAX))

    def list(self, name: str) -> MemoryList:
        """Return the append-only list of this name, ordered by the writers' clocks."""
        return MemoryList(self, check_text("the name", name, NAME_BYTES_MAX))

    # For the collections

    def _draft(self, name: str) -> Draft:
        """The text as this handler read it first, with its own edits: so that positions hold still while it works."""
        with self._lock:
            if name not in self._drafts:
                base = self._memory.texts.read(name)
                self._drafts[name] = base, Draft(base.text)
            return self._drafts[name][1]

    def _splice(self, name: str, start: int, stop: int, new: str) -> None:
        if not isinstance(new, str):
            raise MemoryInvalid(f"{new!r} cannot be written into a text: it is no str")
        before = self._draft(name)
        base = self._drafts[name][0]
        draft = before.fork()
        draft.splice(start, stop, new)
        rest = [one for one in self._run.writes if not (isinstance(one, Revision) and one.name == name)]
        revision = [Revision(name, base, draft.pieces, draft.text)] if draft.is_changed else []
        self._keep([*rest, *revision])
        self._drafts[name] = base, draft

    def _keep(self, writes: Sequence[Write]) -> None:
        """Replace this handler's pending writes."""
        if inside.get():  # the next attempt finds the step finished: it would not run, and not write
            raise MemoryInvalid(f"step {inside.get()!r} cannot write to memory: return the value, and write it after")
        self._memory.check(writes)
        self._run.writes = list(writes)  # another thread may be reading the old one

    def _own(self, key: str) -> Put | None:
        """This handler's own last write to a place."""
        puts = [one for one in self._run.writes if isinstance(one, Put)]
        own = [put for put in puts if place(put.shape, put.name, put.member) == key]
        return own[-1] if own else None

    def _values(self, key: str) -> Sequence[Cell]:
        return self._memory.cells.get(key, CellState()).values(int(self._wall() * 1000))

    def _context(self, key: str) -> Context:
        return self._memory.cells.get(key, CellState()).context()

    def _read(self, shape: str, name: str, member: str = "") -> tuple[Any] | None:
        key = place(shape, check_text("the name", name, NAME_BYTES_MAX), member)
        own = self._own(key)
        if own is not None:
            return (unpack_value(own.value),) if own.value else None
        state = self._memory.cells.get(key, CellState())
        now_ms = int(self._wall() * 1000)
        found = state.values(now_ms)
        has_merge = shape in "rm" and any(merge.takes(name) for merge in self._merges)
        is_merged = has_merge and len(state.different(now_ms)) > 1
        self._seen[key] = _only(found, state, self._seen.get(key, ())) if is_merged else state.context()
        return (unpack_value(found[0].value),) if found else None

    def _write(self, shape: str, name: str, member: str, value: bytes, ttl: str | float | None = None) -> None:
        key = place(shape, check_text("the name", name, NAME_BYTES_MAX), member)
        expires_ms = 0 if ttl is None else min(COUNT_MAX, int((self._wall() + parse_duration_s(ttl)) * 1000))
        seen = () if shape == "l" else self._seen.get(key, self._context(key))
        current = self._memory.cells.get(key, CellState())
        if len(current.live) >= VALUES_MAX and seen != current.context():
            why = "`actonce dead list` shows the merges that failed"
            raise MemoryFull(f"{name!r} has {len(current.live):,} values in conflict: {why}")
        put = Put(shape, name, member, value, seen, expires_ms)
        with self._lock:
            kept = [one for one in self._run.writes if shape == "l" or not _same(one, put)]
            self._keep([*kept, put])
        self._seen[key] = seen

    def _remove(self, shape: str, name: str, member: str = "") -> None:
        """Delete every value, including those this handler has not read: a deletion is not merged."""
        if self._read(shape, name, member) is None:
            raise KeyError(member or name)
        key = place(shape, name, member)
        self._seen[key] = self._context(key)
        self._write(shape, name, member, b"")

    def _members(self, shape: str, name: str) -> Sequence[str]:
        """Members that may be there, in order."""
        found = {parsed[2] for key in self._memory.places(shape, name) if (parsed := parse_place(key))}
        puts = [one for one in self._run.writes if isinstance(one, Put)]
        found.update(put.member for put in puts if (put.shape, put.name) == (shape, name))
        return sorted(found)


def _only(values: Sequence[Cell], state: CellState, before: Context) -> Context:
    """The causal context of a write that has read only the first of `values`, added to the handler's `before`.

    It covers each copy of that value and everything already replaced (see `merges.seen_by`). It omits a copy whose
    author wrote a different value earlier, because replacing an author's later write also replaces the earlier one.
    """
    read = values[0].value
    seen = dict(state.seen)
    others = {one.author: one.stamp for one in values if one.value != read}  # of each author the oldest: it is last
    copies = [one for one in values if one.value == read and one.stamp < others.get(one.author, math.inf)]
    for author, stamp in (*before, *((one.author, one.stamp) for one in copies)):
        seen[author] = max(stamp, seen.get(author, 0))
    return tuple(sorted(seen.items()))


def _same(a: Write, b: Put) -> bool:
    return isinstance(a, Put) and (a.shape, a.name, a.member) == (b.shape, b.name, b.member)


@dataclass(frozen=True, slots=True)
class MemoryCounter:
    """A replicated counter. Every addition on every replica counts exactly once."""

    _view: MemoryView
    name: str

    @property
    def value(self) -> int:
        """The sum known to this replica, including this handler's additions."""
        known = self._view._memory.tallies.get(place("c", self.name), TallyState()).value
        return known + sum(
            one.plus - one.minus for one in self._view._run.writes if isinstance(one, Count) and one.name == self.name
        )

    def add(self, by: int = 1) -> None:
        """Add an integer, which may be negative.

        Raises:
            MemoryInvalid: `by` is not an integer with a magnitude below 2**53.
        """
        if type(by) is not int or abs(by) > COUNT_MAX:
            raise MemoryInvalid(f"a counter cannot add {by!r}: it must be a whole number below 2**53")
        run = self._view._run
        plus = max(by, 0)
        minus = max(-by, 0)
        with self._view._lock:
            rest = [one for one in run.writes if not (isinstance(one, Count) and one.name == self.name)]
            for one in run.writes:
                if isinstance(one, Count) and one.name == self.name:
                    plus = plus + one.plus
                    minus = minus + one.minus
            self._view._keep([*rest, Count(self.name, plus, minus)])


@dataclass(frozen=True, slots=True)
class MemorySet:
    """A replicated set of strings."""

    _view: MemoryView
    name: str

    def add(self, member: str) -> None:
        """Add a member."""
        self._view._write("s", self.name, check_text("the member", member, MEMBER_BYTES_MAX), pack_memory(True))

    def discard(self, member: str) -> None:
        """Remove a member, if this replica knows it to be present."""
        if member in self:
            self._view._write("s", self.name, member, b"")

    def __contains__(self, member: str) -> bool:
        return self._view._read("s", self.name, check_text("the member", member, MEMBER_BYTES_MAX)) is not None

    def __iter__(self) -> Iterator[str]:
        return iter([member for member in self._view._members("s", self.name) if member in self])

    def __len__(self) -> int:
        return len(list(iter(self)))


@dataclass(frozen=True, slots=True)
class MemoryMap:
    """A replicated map from strings to values."""

    _view: MemoryView
    name: str

    def __getitem__(self, field: str) -> Any:
        found = self._view._read("m", self.name, check_text("the field", field, MEMBER_BYTES_MAX))
        if found is None:
            raise KeyError(field)
        return found[0]

    def get(self, field: str, default: object = None) -> Any:
        """The value of a field, or `default`."""
        found = self._view._read("m", self.name, check_text("the field", field, MEMBER_BYTES_MAX))
        return default if found is None else found[0]

    def __setitem__(self, field: str, value: object) -> None:
        self.put(field, value)

    def put(self, field: str, value: object, *, ttl: str | float | None = None) -> None:
        """As `MemoryView.put`, for one field."""
        self._view._write("m", self.name, check_text("the field", field, MEMBER_BYTES_MAX), pack_memory(value), ttl)

    def __delitem__(self, field: str) -> None:
        self._view._remove("m", self.name, check_text("the field", field, MEMBER_BYTES_MAX))

    def __contains__(self, field: str) -> bool:
        return self._view._read("m", self.name, check_text("the field", field, MEMBER_BYTES_MAX)) is not None

    def __iter__(self) -> Iterator[str]:
        return iter([field for field in self._view._members("m", self.name) if field in self])

    def __len__(self) -> int:
        return len(list(iter(self)))


@dataclass(frozen=True, slots=True)
class MemoryList:
    """A replicated append-only list, ordered by the writers' clocks."""

    _view: MemoryView
    name: str

    def append(self, value: object) -> None:
        """Append a value."""
        self._view._write("l", self.name, "", pack_memory(value))

    def __iter__(self) -> Iterator[Any]:
        members = [member for member in self._view._members("l", self.name) if member]
        known = [self._view._read("l", self.name, member) for member in members]
        own = [
            unpack_value(one.value)
            for one in self._view._run.writes
            if isinstance(one, Put) and (one.shape, one.name) == ("l", self.name)
        ]
        return iter([*(found[0] for found in known if found is not None), *own])

    def __len__(self) -> int:
        return len(list(iter(self)))


@dataclass(frozen=True, slots=True)
class MemoryText:
    """A collaborative text. Edits by all handlers are kept, even if they are concurrent or made during a partition.

    A handler sees the text as of its first read, plus its own edits; positions index that `str`. When it returns, its
    edits are applied where they were intended, whatever others did meanwhile. An insertion stays after the character it
    followed, and a deletion removes those of its characters that remain. Concurrent insertions at one position appear
    one after the other.
    """

    _view: MemoryView
    name: str

    def __str__(self) -> str:
        return self._view._draft(self.name).text

    def __len__(self) -> int:
        return len(str(self))

    def __contains__(self, part: str) -> bool:
        return part in str(self)

    def insert(self, at: int, new: str) -> None:
        """Insert `new` before position `at`. The text's length as position appends.

        Raises:
            MemoryInvalid: the position is out of range, or `new` is not a string.
            MemoryFull: a limit would be exceeded.
        """
        self.replace(at, at, new)

    def append(self, new: str) -> None:
        """Append `new`."""
        with self._view._lock:
            size = len(self)
            self.replace(size, size, new)

    def delete(self, start: int, stop: int) -> None:
        """Delete the characters from `start` up to, but not including, `stop`."""
        self.replace(start, stop, "")

    def replace(self, start: int, stop: int, new: str) -> None:
        """Replace the characters from `start` up to, but not including, `stop` with `new`."""
        with self._view._lock:
            size = len(self)
            if type(start) is not int or type(stop) is not int or not 0 <= start <= stop <= size:
                raise MemoryInvalid(f"{self.name!r} has {size} characters: there is no place {start!r} to {stop!r}")
            self._view._splice(self.name, start, stop, new)

    def set(self, new: str) -> None:
        """Change the text to `new` with a single edit that keeps the common prefix and suffix."""
        if not isinstance(new, str):
            raise MemoryInvalid(f"{new!r} cannot be written into a text: it is no str")
        with self._view._lock:
            self.replace(*difference(str(self), new))
