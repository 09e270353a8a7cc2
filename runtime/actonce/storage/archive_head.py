"""The archive's head: its totals, its fingerprint and how far it has read each peer. Saved with every batch."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

from msgspec import Struct, field
from msgspec.msgpack import Decoder, Encoder

from actonce.core.archive import ArchiveRow, OpenTask, RowFlag
from actonce.storage.archive_rows import OPEN, RowInvalid, is_task_key, read_contents, subject
from actonce.storage.refusals import count_refusals
from actonce_crdt import ERASED, MOVED, Clear, Erase, MemoryWrite, Tally, cleared_name
from actonce_crdt.memory.clears import OTHERS, include_writer, join_writers

FINGERPRINT_MODULUS = 1 << 63

_SPREAD = (1 << 65) + 1
"""Repeats the 63-bit fingerprint in both halves of a digest, since people compare only its start."""

CURSORS_MAX = 128
"""Peers whose cursor is kept. Without a cursor, a peer's feed is listed again from its start."""


class ArchiveHead(Struct):
    """Kept up to date row by row, so that no count or digest needs a scan."""

    number: int = 0
    """The highest change number that was given out."""
    fingerprint: int = 0
    """The sum of the checksums of all rows. Equal archives have equal fingerprints."""
    size: int = 0
    """Bytes of row data."""
    rows: dict[tuple[str, str], int] = field(default_factory=dict)
    """The number of rows by kind and state."""
    effects: dict[str, int] = field(default_factory=dict)
    """The number of effects by state."""
    cursors: dict[str, int] = field(default_factory=dict)
    """By a peer's journal id, the change number up to which we hold its rows. The most recently used is last."""
    complete: bool = True
    """False after a damaged journal was salvaged: whole rows may be missing until a peer's archive was read."""
    writers: dict[str, int] = field(default_factory=dict)
    """The latest write to memory by each author in any row, so that a deletion can cover them all without a scan."""
    has_clears: bool = False
    """Whether there is a row that deletes a name in memory or trims a list."""
    sweep_due: bool = False
    """Whether such a row may have a change number above `swept`."""
    swept: int = 0
    """The rows that delete memory have been applied up to this change number."""
    disputed: int = 0
    """The number of rows with `RowFlag.DISPUTED`."""
    linked: bool = False
    """Whether every row is in the index of links. A migration makes it so, before the archive is used."""
    has_erasures: bool = False
    """Whether there ever was a row with an erasure or a stub."""
    erased: dict[str, int] = field(default_factory=dict)
    """As `writers`: no erasure covers a later entry of an author, so new entries need no lookup."""
    purged: bool = False
    """Whether nothing that the erasures cover is left on this disk."""
    open_indexed: bool = False
    """Whether the index of open rows is complete. A migration makes it so too."""
    awaiting: dict[tuple[str, str], int] = field(default_factory=dict)
    """The number of its entries by kind and `OpenTask.awaits`."""
    damaged_open: dict[str, OpenTask] = field(default_factory=dict)
    """By key, the last entries of the open rows that were found damaged here and wait for a repair."""
    open_size: int = 0
    """Bytes of the open rows' data. It is too low while there are rows that were stored before it was counted."""
    refusals: int = 0
    """How many of the dismissed effects are refusals. It can be too low in the same way."""

    def count(self, row: ArchiveRow, sign: int) -> None:
        """Add a row to the totals (`sign` 1), or take it out (-1)."""
        self.fingerprint = (self.fingerprint + sign * int.from_bytes(row.checksum)) % FINGERPRINT_MODULUS
        self.size = max(0, self.size + sign * len(row.data))
        if row.state == OPEN:
            self.open_size = max(0, self.open_size + sign * len(row.data))
        if row.flags & RowFlag.DISPUTED:
            self.disputed = max(0, self.disputed + sign)
            self.refusals = max(0, self.refusals + sign * count_refusals(row))
        group = (row.kind, row.state)
        self.rows[group] = self.rows.get(group, 0) + sign
        if self.rows[group] <= 0:
            del self.rows[group]
        for state in row.effects.split(",") if row.effects else ():
            self.effects[state] = self.effects.get(state, 0) + sign
            if self.effects[state] <= 0:
                del self.effects[state]
        if row.open_task is not None:
            group = (row.open_task.kind, row.open_task.awaits)
            self.awaiting[group] = self.awaiting.get(group, 0) + sign
        if row.state in (ERASED, MOVED):
            self.has_erasures = True
        if sign > 0 and not is_task_key(row.key):
            self._count_memory(row)

    def _count_memory(self, row: ArchiveRow) -> None:
        """Here, so that a head that is rebuilt from the rows after a salvage or an import has these too."""
        if cleared_name(subject(row.key)) is not None:
            self.has_clears = True
            self.sweep_due = True
        with suppress(RowInvalid):
            for record in read_contents(row.data).records:
                if isinstance(record, MemoryWrite | Tally | Clear):
                    include_writer(self.writers, record)
                elif isinstance(record, Erase):
                    self.has_erasures = True
                    self.erased = join_writers(self.erased, {OTHERS: record.until, **dict(record.acted)})

    def erased_until(self, author: str) -> int:
        """The highest stamp of this author that any erasure covers."""
        return max(self.erased.get(OTHERS, 0), self.erased.get(author, 0))

    @property
    def totals(self) -> tuple[object, ...]:
        """The sums over all rows, for comparisons."""
        return self.fingerprint, self.size, self.rows, self.effects

    def correct(self, stated: ArchiveHead, counted: ArchiveHead) -> None:
        """Add the difference between the counted and the stated totals of an earlier moment."""
        self.fingerprint = (self.fingerprint + counted.fingerprint - stated.fingerprint) % FINGERPRINT_MODULUS
        self.size = max(0, self.size + counted.size - stated.size)
        self.rows = dict(Counter(self.rows) + Counter(counted.rows) - Counter(stated.rows))
        self.effects = dict(Counter(self.effects) + Counter(counted.effects) - Counter(stated.effects))

    def digest_with(self, document: bytes) -> bytes:
        """The digest of the whole state, from that of the document. It is the same while the archive is empty."""
        combined = int.from_bytes(document) + self.fingerprint * _SPREAD
        return (combined % (1 << 8 * len(document))).to_bytes(len(document))

    def move_cursor(self, journal: str, number: int) -> None:
        """Record how far we hold the rows of a peer's journal."""
        self.cursors.pop(journal, None)
        self.cursors[journal] = number
        if len(self.cursors) > CURSORS_MAX:
            del self.cursors[next(iter(self.cursors))]

    def encode(self) -> bytes:
        """For `ArchiveBatch.head`."""
        return _encode(self)

    @classmethod
    def decode(cls, data: bytes) -> ArchiveHead:
        """The head in `Recovered.archive_head`; a new one for no bytes."""
        return _decode(data) if data else cls(linked=True, open_indexed=True)


_encode = Encoder().encode
_decode = Decoder(ArchiveHead).decode
