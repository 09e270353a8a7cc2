"""Keeps the memory rows of the archive in their normal form, and frees the space of what was deleted or has expired.

A row never keeps a write that an archived `Clear` covers, nor the value of one that has expired. Every row is filtered
when it is written, so a returning replica cannot bring either back, and a sweep filters the rows that were written
earlier. Archives that hold the same entries therefore end with the same rows, whatever the order of arrival.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice

from msgspec.structs import replace

from actonce.core.archive import LIVE, ArchiveRow
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import (
    Contents,
    is_incomplete,
    is_task_key,
    make_row,
    memory_key,
    read_contents,
    subject,
)
from actonce.storage.hash_slots import HeldSlots
from actonce.storage.scopes import scope_of_key
from actonce_crdt import (
    Clear,
    ClearState,
    Erase,
    Lost,
    MemoryWrite,
    Record,
    cleared_name,
    corrections,
    losing_writes,
    parse_place,
    place,
)
from actonce_crdt.erasure.state import covers
from actonce_crdt.memory.clears import clear_keys, key_name, lift_clears, reaches
from actonce_crdt.memory.state import lift_writes

SWEEP_ROWS = 128
"""Rows that one turn of the sweep may visit."""
FEED_ROWS = 1_000
"""Lines of the change feed that one turn searches for clears."""
EXPIRY_SCAN_S = 1.0
EXPIRY_MARGIN_MS = 60_000
"""An expired value is kept this much longer, for readers whose clock is behind."""

WRITE_SHAPES = "lmrst"


def row_range(shape: str, name: str) -> tuple[str, str]:
    """Exclusive bounds around the row keys of one shape under a name."""
    first = memory_key(place(shape, name))
    return first[:-1], first[:-1] + "\1"


class ArchivedMemory:
    """Writes memory rows. On the engine."""

    def __init__(self, archive: Archive, wall: Callable[[], float], slots: HeldSlots) -> None:
        self._slots = slots
        self._archive = archive
        self._wall = wall
        self._sweep: Iterator[None] | None = None
        self._last_clear = archive.head.number
        """No row with clears has a higher change number."""
        self._copied: dict[str, ClearState] = {}
        self._expiry_scanned_at = 0.0

    def write(self, key: str, contents: Contents, before: ArchiveRow | None) -> ArchiveRow | None:
        """Replace the row `before` by what must be kept of `contents`. Returns the new row, if there is one."""
        head = self._archive.head
        kept = self._filtered(subject(key), contents)
        row = make_row(key, kept) if kept.entries or kept.incomplete else None
        if row is None and before is not None:
            self._archive.delete(before)
        elif row is not None and row != before:
            if not head.sweep_due:
                head.swept = head.number
            blobs = read_contents(row.data).blobs if kept.blobs else ()  # the row lacks the writes that were replaced
            self._archive.put(row, replaces=before, blobs=blobs)
            if cleared_name(subject(key)) is not None:
                self._last_clear = head.number
        return row

    def correct(self, records: Iterable[Record]) -> list[str]:
        """Undo the writes of the losing outcomes among a task's entries. Returns the entry keys that changed.

        Called whenever the task's row is written, so the corrections reach the disk in the same commit.
        """
        by_key: dict[str, list[Record]] = {}
        for written in losing_writes(records):
            for correction in corrections(written):
                by_key.setdefault(correction.key, []).append(correction)
        # Corrections were in no document, so they are checked here, by encoding them.
        return [key for key, added in by_key.items() if self.extend(key, Contents.of(added).records)]

    def extend(self, key: str, records: Iterable[Record]) -> bool:
        """Join entries into the row of their key. They must be valid. Returns whether it changed."""
        row_key = memory_key(key)
        before = self._archive.get(row_key)
        contents = read_contents(before.data) if before is not None else Contents()
        return self.write(row_key, contents.with_stored(records), before) != before

    def merge(self, key: str, theirs: Contents) -> bool:
        """Join a peer's row with ours. Returns whether ours changed."""
        before = self._archive.get(key)
        contents = read_contents(before.data).join(theirs) if before is not None else theirs
        return self.write(key, contents, before) != before

    # The normal form

    def is_erased(self, record: Record) -> bool:
        """Whether an erasure covers this entry in memory, or its conversation is another cell's."""
        if isinstance(record, Erase):
            return False
        if self._slots.is_foreign_key(record.key):
            return True
        if record.stamp > self._archive.head.erased_until(record.author):
            return False
        erasure = self._archive.erasure(scope_of_key(record.key))
        return erasure is not None and covers(erasure, record)

    def _filtered(self, key: str, contents: Contents) -> Contents:
        if self._archive.head.has_erasures:
            left = {data: one for data, one in contents.entries.items() if one is None or not self.is_erased(one)}
            contents = Contents(left, contents.damaged_at)
        if contents.incomplete and self._deleted_at(key, contents) >= contents.damaged_at:
            contents = Contents(contents.entries)  # whatever is missing would be deleted now
        parsed = parse_place(key)
        if parsed is None or parsed[0] not in WRITE_SHAPES:
            return contents
        clears = self._clears(parsed[0], parsed[1])
        records = contents.records
        if not clears.clears and not [one for one in records if type(one) is MemoryWrite and one.expires_ms]:
            return contents
        state = lift_writes([one for one in records if isinstance(one, MemoryWrite | Lost)])
        writes = _without_expired([write for write in state.live if not clears.covers(write)], self._expired_until_ms())
        kept: set[Record] = {*writes, *(mark for mark in state.lost if not clears.covers(mark))}
        entries = {data: one for data, one in contents.entries.items() if one is None or one in kept}
        return Contents(entries, contents.damaged_at).with_records(one for one in kept if one not in entries.values())

    def _deleted_at(self, key: str, contents: Contents) -> int:
        """The stamp of the latest clear that reaches this entry key; 0 for none."""
        own = [one for one in contents.records if isinstance(one, Clear)]
        clears = self._clears(key[:1], key_name(key)).clears
        return max((clear.stamp for clear in (*own, *(one for one in clears if reaches(one, key)))), default=0)

    def _clears(self, shape: str, name: str) -> ClearState:
        if not self._archive.head.has_clears:
            return ClearState()
        rows = (self._archive.get(memory_key(key)) for key in clear_keys(shape, name))
        return lift_clears(clear for row in rows if row is not None for clear in _clears_in(row))

    def _expired_until_ms(self) -> int:
        return int(self._wall() * 1000) - EXPIRY_MARGIN_MS

    # The sweep

    def tick(self, recent: Mapping[str, ClearState]) -> None:
        """Do a bounded part of the sweep.

        Args:
            recent: the clears in the document, all of them on their way to the disk. They are archived at once, so
                that space is freed without waiting for a compaction.
        """
        if self._archive.is_empty:
            return
        self._copied = {key: clears for key, clears in self._copied.items() if recent.get(key) is clears}
        for key in list(islice((key for key in recent if key not in self._copied), SWEEP_ROWS)):
            self._copied[key] = recent[key]
            self.extend(key, recent[key].records())
        if self._sweep is None and self._archive.head.sweep_due:
            self._sweep = self._apply_clears()
        if self._sweep is not None and len(list(islice(self._sweep, SWEEP_ROWS))) < SWEEP_ROWS:
            self._sweep = None
        self._expire()
        self._archive.commit()

    def _apply_clears(self) -> Iterator[None]:
        """Sweep for the clears in the next page of our own change feed. Yields after each row or query."""
        head = self._archive.head
        committed = self._archive.committed_number
        changes = self._archive.changes(head.swept, FEED_ROWS)
        for change in changes:
            name = None if is_task_key(change.key) else cleared_name(subject(change.key))
            if name is not None:
                for above, below in self._ranges(change.key, name):
                    yield
                    for row in self._archive.rows_between(above, below):
                        self.refilter(row.key)
                        yield
            head.swept = max(head.swept, change.number)
        if len(changes) < FEED_ROWS:
            head.swept = max(head.swept, committed)
        head.sweep_due = head.swept < self._last_clear

    def _ranges(self, key: str, name: str) -> list[tuple[str, str]]:
        row = self._archive.get(key)
        bounds = [clear.upto for clear in _clears_in(row)] if row is not None else []
        if bounds and all(bounds):
            return [(row_range("l", name)[0], memory_key(place("l", name, max(bounds))) + "\0")]
        damaged = {subject(key)[0] for key in self._archive.incomplete if key_name(subject(key)) == name}
        return [row_range(shape, name) for shape in sorted({*WRITE_SHAPES, *damaged})]

    def refilter(self, key: str) -> None:
        """Bring a row into the normal form."""
        row = self._archive.get(key)  # a page may have been read in an earlier turn
        if row is not None and (key in self._archive.incomplete or not is_incomplete(row)):  # else see `Archive.check`
            self.write(key, read_contents(row.data), row)

    def _expire(self) -> None:
        if abs(self._wall() - self._expiry_scanned_at) < EXPIRY_SCAN_S or ("", LIVE) not in self._archive.head.rows:
            return
        until_ms = self._expired_until_ms()
        for row in islice(self._archive.by_state("", LIVE, (1, "")), SWEEP_ROWS):
            if row.stamp > until_ms:
                break
            self.refilter(row.key)
        else:
            if next(self._archive.by_state("", LIVE, (1, "")), None) is not None:
                return  # there may be more, for the next turn
        self._expiry_scanned_at = self._wall()


def _clears_in(row: ArchiveRow) -> list[Clear]:
    return [one for one in read_contents(row.data).records if isinstance(one, Clear)]


def _without_expired(writes: list[MemoryWrite], until_ms: int) -> list[MemoryWrite]:
    """Once all values of a place have expired, keep only what they replaced, so that it cannot come back.

    Each replica does so by its own clock. Until then it ignores the emptied copies of others.
    """
    values = [write for write in writes if write.value]
    if all(0 < write.expires_ms <= until_ms for write in values):
        return [replace(write, value=b"") for write in writes if write.seen or not write.value]
    emptied = {replace(write, value=b"") for write in values}
    return [write for write in writes if write not in emptied]
