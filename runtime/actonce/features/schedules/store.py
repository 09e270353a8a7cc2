"""The places of schedules in memory. Only a definition holds a user's text, and it is in its conversation's scope.

A schedule without a conversation has the conversation "". Any thread may read.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import blake2b
from typing import NamedTuple

from msgspec import Struct, msgpack, structs

from actonce.features.memory.scopes import internal_name
from actonce.features.memory.service import Memory
from actonce.features.schedules.definitions import Definition
from actonce.model.schedule import NEVER
from actonce.model.writes import Put
from actonce_crdt import place

HEADS = "\x02schedules"
"""A map from the id of each schedule to its `Head`."""
ERAS = "\x02schedule-eras"
"""A map from the digest of a conversation to a number, which rises when it is deleted."""
DUE = "\x02due:"
"""With a kind, names the index: a list whose members are due times and ids. A list can be trimmed, and a map cannot."""


class Head(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of a name. It outlives its schedule, so that no older write can bring that back."""

    era: int = 0
    revision: int = 0
    """Counts creations and deletions."""
    generation: str = ""
    """See `generation_of`. A deletion leaves none."""
    created: int = 0
    switches: int = 0
    """Counts pauses and resumptions."""
    cursor: int = 0
    """The occurrences up to here have a task, or were skipped."""
    due: int = NEVER
    spared: tuple[str, ...] = ()
    """Occurrences of earlier generations that may finish."""

    @property
    def is_paused(self) -> bool:
        return self.switches % 2 == 1

    @property
    def has_ended(self) -> bool:
        return self.due == NEVER

    def rank(self) -> tuple[int, ...]:
        """Of concurrent heads the highest counts."""
        return self.era, self.revision, not self.generation, self.has_ended, self.switches, self.cursor


@dataclass(frozen=True, slots=True)
class Stored:
    """A schedule that has occurrences left."""

    id: str
    conversation: str
    head: Head
    definition: Definition

    @property
    def member(self) -> str:
        """Its place in the index."""
        return f"{before_due(NEVER if self.head.is_paused else self.head.due)}.{self.id}.{self.head.generation}"


class IndexRow(NamedTuple):
    """Says when to look at a schedule, which may have changed or ended since."""

    member: str
    kind: str
    conversation: str


def digest(*parts: object, size: int = 10) -> str:
    return blake2b(msgpack.encode(parts), digest_size=size).hexdigest()


def generation_of(head: Head, definition: Definition) -> str:
    """Two replicas that make the same change get the same generation, and so the same ids for its occurrences."""
    return digest(head.era, head.revision, definition, size=6)


def before_due(due: int) -> str:
    """Sorts just before the members with this due time."""
    return f"{due:016x}"


def due_of(member: str) -> int:
    return int(member[:16], 16)


class ScheduleStore:
    """Reads raise `ArchiveDamaged` while a row that they need is being repaired, unless they are `partial`."""

    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._store = memory.store

    def head(self, schedule: str, *, partial: bool = False) -> Head:
        heads = [msgpack.decode(value, type=Head) for value in self._values(HEADS, schedule, partial=partial)]
        head = max(heads, key=Head.rank, default=Head())
        for other in heads if head.is_paused and not head.has_ended else ():  # it may have fired as it was paused
            if other.generation == head.generation and other.cursor > head.cursor:
                head = structs.replace(head, cursor=other.cursor, due=other.due)
        return head

    def era(self, conversation: str, *, partial: bool = False) -> int:
        values = self._values(ERAS, digest(conversation), partial=partial)
        return max((msgpack.decode(value, type=int) for value in values), default=0)

    def get(self, conversation: str, schedule: str) -> Stored | None:
        head = self.head(schedule)
        if head.has_ended or head.era < self.era(conversation):
            return None
        values = self._values(_definitions(conversation), f"{schedule}.{head.generation}")
        return Stored(schedule, conversation, head, msgpack.decode(values[0], type=Definition)) if values else None

    def of_conversation(self, conversation: str) -> Iterator[Stored]:
        for member, state in self._store.scan("m", _definitions(conversation)):
            schedule, generation = member.split(".")
            stored = self.get(conversation, schedule) if state.values(0) else None
            if stored is not None and stored.head.generation == generation:
                yield stored

    def has_at_least(self, conversation: str, count: int) -> bool:
        """Whether a conversation has so many schedules. Each has a definition, and those are cheaper to count."""
        if sum(1 for _ in self._store.scan("m", _definitions(conversation))) < count:
            return False
        return sum(1 for _ in self.of_conversation(conversation)) >= count

    def kinds(self) -> list[str]:
        """Those that may have rows in the index."""
        return [name.removeprefix(DUE) for name, _ in self._store.names(DUE)]

    def index(self, kind: str, after: str) -> Iterator[IndexRow]:
        """The rows behind a member, soonest first."""
        for member, state in self._store.scan("l", DUE + kind, after=after):
            if writes := state.values(0):
                yield IndexRow(member, kind, msgpack.decode(writes[0].value, type=str))

    def has_row(self, kind: str, member: str) -> bool:
        return bool(self._store.place_state(place("l", DUE + kind, member), partial=True).values(0))

    def at_row(self, row: IndexRow) -> Stored | None:
        """None if the row is stale."""
        stored = self.get(row.conversation, row.member.split(".")[1])
        return stored if stored is not None and stored.member == row.member else None

    def _values(self, name: str, member: str, *, partial: bool = False) -> list[bytes]:
        return [write.value for write in self._store.place_state(place("m", name, member), partial=partial).values(0)]

    # Writing, on the engine

    def save(self, new: Stored, old: Stored | None) -> None:
        """Create, replace or change a schedule."""
        is_same = old is not None and old.head.generation == new.head.generation
        if old is not None:
            self._remove(_row_of(old), with_definition=not is_same)
        if not is_same:
            self._put("m", _definitions(new.conversation), f"{new.id}.{new.head.generation}", new.definition)
        self._put("l", DUE + new.definition.kind, new.member, new.conversation)
        self._put("m", HEADS, new.id, new.head)

    def end(self, schedule: str, head: Head, old: Stored | None) -> None:
        """Leave only this head of a schedule."""
        if old is not None:
            self._remove(_row_of(old), with_definition=True)
        self._put("m", HEADS, schedule, head)

    def begin_era(self, conversation: str) -> None:
        self._put("m", ERAS, digest(conversation), self.era(conversation, partial=True) + 1)

    def remove_stale(self, row: IndexRow) -> None:
        """Remove a stale row, and its definition unless that still counts."""
        _, schedule, generation = row.member.split(".")
        current = self.get(row.conversation, schedule)
        self._remove(row, with_definition=current is None or current.head.generation != generation)

    def trim(self, kind: str, before: int) -> None:
        """Free the tombstones of the rows that were due before this time."""
        self._memory.write([self._memory.plan_wipe(DUE + kind, upto=before_due(before))], "")

    def _remove(self, row: IndexRow, *, with_definition: bool) -> None:
        self._put("l", DUE + row.kind, row.member, None)
        if with_definition:
            self._put("m", _definitions(row.conversation), row.member.partition(".")[2], None)

    def _put(self, shape: str, name: str, member: str, value: object) -> None:
        """None removes what is there."""
        known = self._store.place_state(place(shape, name, member), partial=True)
        if value is not None or known.values(0):
            packed = b"" if value is None else msgpack.encode(value)
            self._memory.write([Put(shape, name, member, packed, known.context())], "")


def _definitions(conversation: str) -> str:
    return internal_name(conversation, "schedules")


def _row_of(stored: Stored) -> IndexRow:
    return IndexRow(stored.member, stored.definition.kind, stored.conversation)
