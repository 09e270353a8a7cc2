"""Reads memory: the join of the document and the archive, without what was deleted. For any thread.

An entry is archived before it leaves the document. Every read therefore looks at the document first and at the archive
second, and finds an entry that is being moved in at least one of them.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from itertools import batched, groupby, islice
from operator import itemgetter

from actonce.core.archive import ArchiveRow, RowFlag
from actonce.core.errors import ArchiveDamaged
from actonce.features.memory.scopes import local_name
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import (
    MEMORY_PREFIX,
    Contents,
    is_incomplete,
    make_row,
    memory_key,
    read_contents,
    subject,
)
from actonce.storage.archived_memory import row_range
from actonce.storage.proposals import unpublished_writes
from actonce.storage.scopes import scope_of_key
from actonce_crdt import (
    SHAPES,
    Clear,
    ClearState,
    Erase,
    Lost,
    MemoryWrite,
    PlaceState,
    Record,
    State,
    Tally,
    TallyState,
    Void,
    parse_place,
    place,
)
from actonce_crdt.erasure.state import covers
from actonce_crdt.memory.clears import OTHERS, Writers, clear_keys, join_writers, key_name, lift_clears
from actonce_crdt.memory.state import join_places, join_tallies, lift_tallies, lift_writes

PROBE_PLACES = 256
"""Places that `MemoryStore.holds` looks at. More dead ones in a row exist only until the sweep has removed them."""
PAGE_PLACES = 24
"""Places of the document whose rows a scan looks for in one query."""

_KEY = itemgetter(0)
_LAST = "\U0010ffff"
_NO_WRITES = PlaceState()
_NO_CLEARS = ClearState()


class MemoryStore:
    """The memory of one state and its archive.

    A read that needs a damaged row raises `ArchiveDamaged`. With `partial`, it returns what is left instead.
    """

    def __init__(
        self,
        state: State,
        archive: Archive | None = None,
        integration_lock: AbstractContextManager[object] | None = None,
    ) -> None:
        self.state = state
        self._archive = archive
        self._integration_lock = integration_lock or nullcontext()

    # Single keys

    def place_state(self, key: str, *, partial: bool = False) -> PlaceState:
        """The state of a place."""
        with self._integration_lock:
            recent = self.state.place_states.get(key, _NO_WRITES)
        joined = _join_row(recent, self._row(key), partial=partial)
        parsed = parse_place(key)
        return without(joined, self.clears(parsed[0], parsed[1], partial=partial)) if parsed is not None else joined

    def tally(self, name: str, *, partial: bool = False) -> TallyState:
        """The state of a counter."""
        key = place("c", name)
        with self._integration_lock:
            recent = self.state.tallies.get(key, TallyState())
        archived = [one for one in _records(self._row(key), partial=partial) if isinstance(one, Tally | Void)]
        return join_tallies(recent, lift_tallies(archived)) if archived else recent

    def clears(self, shape: str, name: str, *, partial: bool = False) -> ClearState:
        """The deletions that apply to one shape under a name."""
        if not self.state.clears and (self._archive is None or not self._archive.head.has_clears):
            return _NO_CLEARS
        found: list[Clear] = []
        for key in clear_keys(shape, name):
            found += self.state.clears.get(key, _NO_CLEARS).clears
            if self._archive is not None and self._archive.head.has_clears:
                found += (one for one in _records(self._row(key), partial=partial) if isinstance(one, Clear))
        return lift_clears(found) if found else _NO_CLEARS

    def writers(self) -> Writers:
        """The writes that this replica has read: what a deletion covers."""
        recent = self.state.writers.copy()
        return join_writers(recent, self._archive.head.writers.copy() if self._archive is not None else {})

    def latest_stamp(self, author: str) -> int:
        """No write of this author, and no write or deletion that replaces one, names a higher stamp."""
        known = [self.state.writers, *([self._archive.head.writers] if self._archive is not None else [])]
        return max([writers.get(name, 0) for writers in known for name in (author, OTHERS)])

    def unpublished(self, key: str) -> tuple[tuple[str, int], ...]:
        """List the authors and stamps of the writes to a place that are only proposed so far."""
        return tuple((one.author, one.stamp) for one in unpublished_writes(self.state, key_name(key)) if one.key == key)

    def is_damaged(self, key: str) -> bool:
        """Whether the row of this key waits for a repair."""
        row = self._row(key)
        return row is not None and is_incomplete(row)

    def was_erased(self, scope: str) -> bool:
        """Whether the conversation with this scope has ever been erased."""
        return self._archive is not None and self._archive.erasure(scope) is not None

    def _row(self, key: str) -> ArchiveRow | None:
        if self._archive is None:
            return None
        erasure = self._erasing(key)  # first, since it is dropped once the row is swept
        row = self._archive.get(memory_key(key))
        return _without_erased(row, erasure) if row is not None else None

    def _erasing(self, key: str) -> Erase | None:
        archive = self._archive
        return archive.erasing.get(scope_of_key(key)) if archive is not None and archive.erasing else None

    # Collections

    def scan(
        self, shape: str, name: str, *, after: str = "", reverse: bool = False
    ) -> Iterator[tuple[str, PlaceState]]:
        """The members under a name with their states, in order and a page at a time. Some may hold no value.

        Args:
            after: start behind this member.
        """
        prefix = place(shape, name)
        row_prefix = memory_key(prefix)
        above, below = row_range(shape, name)
        if after:
            above, below = (above, row_prefix + after) if reverse else (row_prefix + after, below)
        snapshot = self._recent(shape, name)
        recent = [key for key in sorted(snapshot, reverse=reverse) if above < MEMORY_PREFIX + key < below]
        rows = self._archive.live_rows(above, below, reverse=reverse) if self._archive is not None else ()
        erasure = self._erasing(prefix)
        archived = ((subject(row.key), _without_erased(row, erasure)) for row in rows)
        clears: ClearState | None = None
        # Of two pairs with one key, the document's comes first. Its row counts, since it was read on its own.
        merged = heapq.merge(self._with_rows(recent), archived, key=_KEY, reverse=reverse)
        for key, found in groupby(merged, key=_KEY):
            _, row = next(found)
            state = snapshot.get(key) or _NO_WRITES
            if row is not None:
                state = _join_row(state, row)
            clears = clears or self.clears(shape, name)
            yield key[len(prefix) :], without(state, clears) if clears.clears else state

    def _with_rows(self, keys: list[str]) -> Iterator[tuple[str, ArchiveRow | None]]:
        """Pair places of the document with their rows, which may be tombstones. Most have none, so ask for many."""
        for page in batched(keys, PAGE_PLACES, strict=False):
            row_keys = [MEMORY_PREFIX + key for key in page]
            lacking = self._archive.lacking(row_keys) if self._archive is not None else row_keys
            for key, row_key in zip(page, row_keys, strict=True):
                yield key, None if row_key in lacking else self._row(key)

    def written_fields(self, name: str, start: str) -> Iterator[tuple[str, PlaceState]]:
        """The fields of a map that begin with `start` and have a write, be it a removal. In order."""
        prefix = place("m", name, start)
        keys = sorted(key for key in self._recent("m", name) if key.startswith(prefix))
        rows = self._archive.rows_between(memory_key(prefix), memory_key(prefix) + _LAST * 2) if self._archive else ()
        for key, _ in groupby(heapq.merge(keys, (subject(row.key) for row in rows))):
            if (state := self.place_state(key, partial=True)).live:
                yield key.removeprefix(place("m", name)), state

    def list_members(self, name: str, unwritten: ClearState) -> set[str]:
        """The members of the items that a list has after these further deletions. Items never expire.

        The archive's index settles every item that nothing else can change, so those are not read.
        """
        prefix = place("l", name)
        snapshot = self._recent("l", name)
        is_erasing = self._erasing(prefix) is not None
        clears = lift_clears((*self.clears("l", name).clears, *unwritten.clears))
        archive = self._archive
        start = len(memory_key(prefix))
        members = {key[start:] for key in archive.live_keys(*row_range("l", name))} if archive is not None else set()
        unsure = {key[len(prefix) :] for key in snapshot}
        if archive is not None:
            unsure.update(key[start:] for key in archive.incomplete.copy() if key[:start] == memory_key(prefix))
        if is_erasing:
            unsure |= members
        for clear in clears.clears:
            unsure |= _maybe_covered(members, clear)
        for member in unsure:
            state = _join_row(snapshot.get(prefix + member) or _NO_WRITES, self._row(prefix + member))
            if without(state, clears).values(0):
                members.add(member)
            else:
                members.discard(member)
        return members

    def _recent(self, shape: str, name: str) -> dict[str, PlaceState | None]:
        """The places under a name in the document, at one moment."""
        with self._integration_lock:
            keys = self.state.places(shape, name)
            return dict(zip(keys, map(self.state.place_states.get, keys), strict=True))

    def holds(self, shape: str, name: str, now_ms: int, *, unsure: bool = False) -> bool:
        """Whether a register, counter or collection has a value. `unsure` is the answer if the probe finds only dead
        places and there are more."""
        if shape == "r":
            return bool(self.place_state(place("r", name)).values(now_ms))
        if shape == "c":
            words = self.tally(name).words
            return bool(words) and not all(map(self.clears("c", name).covers, words))
        for number, (_, state) in enumerate(self.scan(shape, name, reverse=True)):
            if state.values(now_ms):
                return True
            if number >= PROBE_PLACES + len(self.state.place_states):
                return unsure
        return False

    # Names

    def names(self, prefix: str = "", after: str = "") -> Iterator[tuple[str, str]]:
        """(name, shape) of what may hold a value, sorted: the names that start with `prefix`, behind `after`."""
        state = self.state
        wanted = (name for name in state.remembered if name.startswith(prefix) and name > after)
        recent = [(name, shape) for name in wanted for shape in state.shapes(name)]
        archived = [self._archived_names(shape, prefix, after) for shape in SHAPES]
        return (pair for pair, _ in groupby(heapq.merge(recent, *archived)))

    def _archived_names(self, shape: str, prefix: str, after: str) -> Iterator[tuple[str, str]]:
        """Skips from name to name, so that the size of a collection does not matter."""
        if self._archive is None:
            return
        start = memory_key(f"{shape}:")
        above = max(start + prefix, start + after + "\1")
        below = start + prefix + _LAST
        while True:
            last = ""
            for row in self._archive.live_rows(above, below):
                name = row.key[len(start) :].partition("\0")[0]
                if name == last:
                    break
                last = name
                yield name, shape
            else:
                return
            above = start + last + "\1"

    def archived_conflicts(self) -> Iterator[str]:
        """The places whose archived values are in conflict."""
        rows = self._archive.flagged(RowFlag.CONFLICT) if self._archive is not None else ()
        return (subject(row.key) for row in rows)

    def conflicts(self, limit: int) -> Iterator[tuple[str, PlaceState]]:
        """The places with concurrent writes, by key: those in the document, and up to `limit` from the archive."""
        return self.conflicts_among(self.possible_conflicts(limit))

    def possible_conflicts(self, limit: int) -> list[str]:
        """The keys that `conflicts` looks at."""
        keys = {key for key in list(self.state.place_states) if not key.startswith(("l:", "t:"))}
        return sorted(keys.union(islice(self.archived_conflicts(), limit)))

    def conflicts_among(self, keys: list[str]) -> Iterator[tuple[str, PlaceState]]:
        """Those of these places that have concurrent writes. Each costs a read of the archive."""
        for key in keys:
            state = _join_row(self.state.place_states.get(key, _NO_WRITES), self._row(key), partial=True)
            if len(state.live) > 1:
                yield key, self.place_state(key, partial=True)


def without(state: PlaceState, clears: ClearState) -> PlaceState:
    """The state of a place after these deletions. The deleted writes count as replaced."""
    covered = [write for write in state.live if clears.covers(write)] if clears.clears else []
    return join_places(state, PlaceState(seen=PlaceState(live=tuple(covered)).context())) if covered else state


def _maybe_covered(members: set[str], clear: Clear) -> set[str]:
    """Few, once the sweep has passed. A list member begins or ends with a stamp that is at most that of its write."""
    if clear.upto:
        return {member for member in members if member <= clear.upto}
    until = f"{max([clear.others, *(stamp for _, stamp in clear.seen)]):016x}"
    return {member for member in members if member[:16] <= until or (member[-17] == "." and member[-16:] <= until)}


def _without_erased(row: ArchiveRow, erasure: Erase | None) -> ArchiveRow:
    if erasure is None:
        return row
    contents = read_contents(row.data)
    left = (record for record in contents.records if not covers(erasure, record))
    return make_row(row.key, Contents(damaged_at=contents.damaged_at).with_stored(left))


def _join_row(recent: PlaceState, row: ArchiveRow | None, *, partial: bool = False) -> PlaceState:
    archived = [one for one in _records(row, partial=partial) if isinstance(one, MemoryWrite | Lost)]
    if not archived:
        return recent
    return lift_writes(archived) if recent is _NO_WRITES else join_places(recent, lift_writes(archived))


def _records(row: ArchiveRow | None, *, partial: bool) -> list[Record]:
    if row is None:
        return []
    if is_incomplete(row) and not partial:
        name = local_name(key_name(subject(row.key)))
        raise ArchiveDamaged(
            f"a part of {name!r} in memory is damaged on this replica. Try again once a peer has repaired it. "
            "If no replica has a copy, delete the name with `actonce memory rm`."
        )
    return read_contents(row.data).records
