"""Indexes from key to present entries and their joined state, one index for each lattice."""

from collections.abc import Callable, Iterable, Mapping
from functools import reduce
from types import MappingProxyType
from typing import Any, Protocol, TypeAlias

from .entries import Record
from .memory import state as memory
from .memory.entries import Lost, MemoryWrite, Tally, Void
from .memory.state import PlaceState, TallyState
from .quota.state import QuotaState

EntryId: TypeAlias = tuple[int, int]
"""(client id, clock): names one entry of the document, for ever, on every replica."""

FEW_ENTRIES = 8
"""Among so few entries, looking for a copy costs less than asking what the state is made of."""


class Index[S]:
    """Entries and joined state by key, for one lattice.

    `add` costs one join. `remove` costs a few, or one for each remaining entry of the key if the removed one
    contributed.
    """

    __slots__ = ("_absorb", "_lift", "_records", "_states", "entries", "states")
    of_entries = False
    """Whether a state is a subset of its entries. If so, removing any other entry needs no refold."""

    def __init__(
        self,
        lift: Callable[[Any], S],
        join: Callable[[S, S], S],
        records: Callable[[S], Iterable[Record]],
        absorb: Callable[[S, Any], S] | None = None,
    ) -> None:
        """
        Args:
            lift: the state that one entry stands for.
            join: the least upper bound of two states of one key.
            records: entries whose join is a state.
            absorb: the join of a state with what one entry stands for, where that can be had for less.
        """
        self._lift = lift
        self._records = records
        self._absorb = absorb if absorb is not None else lambda state, record: join(state, lift(record))
        self.entries: dict[str, dict[EntryId, Record]] = {}
        self._states: dict[str, S] = {}
        self.states: Mapping[str, S] = MappingProxyType(self._states)
        """Key -> state: a live, read-only view."""

    def add(self, entry_id: EntryId, record: Record) -> None:
        """One more entry, which is not there yet."""
        key = record.key
        there = self.entries.get(key)
        if there is None:
            self.entries[key] = {entry_id: record}
        else:
            there[entry_id] = record
        known = self._states.get(key)
        after = self._lift(record) if known is None else self._absorb(known, record)
        if after is not known:
            self.put(key, after)

    def remove(self, entry_id: EntryId, record: Record) -> None:
        """Take away an entry that is there."""
        key = record.key
        rest = self.entries[key]
        del rest[entry_id]
        if not rest:
            del self.entries[key]
        if not rest or not self._stays(key, record, rest):
            self.fold(key)

    def _stays(self, key: str, record: Record, rest: Mapping[EntryId, Record]) -> bool:
        """Whether the state of a key is the same without this entry: a copy of it is left, or others make it up."""
        if len(rest) <= FEW_ENTRIES and record in rest.values():  # as when a task moves to the archive
            return True
        there = self.joined(key)
        if record in there:
            return record in rest.values()
        return self.of_entries or (bool(there) and self._join_all(there) == self._states[key])

    def fold(self, key: str) -> None:
        """Join the entries of a key anew."""
        entries = self.entries.get(key)
        self.put(key, self._join_all(entries.values()) if entries else None)

    def _join_all(self, records: Iterable[Record]) -> S:
        """What these stand for together; there is one at least."""
        rest = iter(records)
        return reduce(self._absorb, rest, self._lift(next(rest)))

    def put(self, key: str, after: S | None) -> None:
        """Set the state of a key; None removes it."""
        if after is None:
            self._states.pop(key, None)
        else:
            self._states[key] = after

    def joined(self, key: str) -> list[Record]:
        """Entries whose join is the state of a key: enough to write it down again."""
        state = self._states.get(key)
        return list(self._records(state)) if state is not None else []

    def all_joined(self) -> Iterable[Record]:
        """The same for all keys."""
        for state in self._states.values():
            yield from self._records(state)


class QuotaIndex(Index[QuotaState]):
    """The quota index. It holds the transfers of every journal that ever had permits: thousands, if replicas start on
    empty directories.
    """

    __slots__ = ()
    of_entries = True


class Summary(Protocol):
    """What a reader derives from the parts of one task, and extends by each new one."""

    def add(self, part: Any, /) -> None: ...


class PartIndex[S](Index[S]):
    """An index that also maps each task to its keys."""

    __slots__ = ("_task_of", "of_task", "summaries")

    def __init__(self, task_of: Callable[[S], str | None], *lattice: Any) -> None:
        super().__init__(*lattice)
        self._task_of = task_of
        self.of_task: dict[str, set[str]] = {}
        """Task id -> keys of what belongs to it."""
        self.summaries: dict[str, Summary] = {}
        """Task id -> what gets each new part of it. That is dropped when a part changes or goes."""

    def put(self, key: str, after: S | None) -> None:
        before = self._states.get(key)
        old = self._task_of(before) if before is not None else None
        if after is None:
            self._states.pop(key, None)
            new = None
        else:
            self._states[key] = after
            new = self._task_of(after)
        if old != new:
            _move(self.of_task, key, old, new)
        if self.summaries and before != after:
            if old is not None:
                self.summaries.pop(old, None)
            if new in self.summaries:
                self.summaries[new].add(after)


class PlaceIndex[S](Index[S]):
    """An index that also maps each memory name to its keys."""

    __slots__ = ("of_name",)

    def __init__(self, *lattice: Any) -> None:
        super().__init__(*lattice)
        self.of_name: dict[tuple[str, str], set[str]] = {}
        """(shape, name) -> keys of its places."""

    def put(self, key: str, after: S | None) -> None:
        before = self._states.get(key)
        super().put(key, after)
        if (before is None) == (after is None):
            return
        parsed = memory.parse_place(key)
        name = parsed[:2] if parsed else ("", key)
        _move(self.of_name, key, name if before is not None else None, name if after is not None else None)


class TallyIndex(PlaceIndex[TallyState]):
    """The counter index. It holds a `Tally` for every journal that ever counted, possibly thousands."""

    __slots__ = ()

    def _stays(self, key: str, record: Record, rest: Mapping[EntryId, Record]) -> bool:
        if isinstance(record, Void):
            return False  # the state holds the union of the ranges, not the entries
        return record not in self._states[key].words or any(one == record for one in rest.values())

    def _join_all(self, records: Iterable[Record]) -> TallyState:
        return memory.lift_tallies([record for record in records if isinstance(record, Tally | Void)])


class WriteIndex(PlaceIndex[PlaceState]):
    """The index of memory locations. It joins all writes to a location in one pass."""

    __slots__ = ()

    def _join_all(self, records: Iterable[Record]) -> PlaceState:
        return memory.lift_writes([record for record in records if isinstance(record, MemoryWrite | Lost)])


def _move[N](groups: dict[N, set[str]], key: str, old: N | None, new: N | None) -> None:
    """`key` is now found under `new` instead of `old`."""
    if old == new:
        return
    if old is not None:
        groups[old].discard(key)
        if not groups[old]:
            del groups[old]
    if new is not None:
        groups.setdefault(new, set()).add(key)
