"""Decides which rows of a journal are intact, and what a replica starts from if some are not. Pure.

A journal whose last rows had not reached the disk when its process ended has lost nothing, since they were never
acknowledged. Any other missing row was *durable*: peers may have acted on it, and the replica may have made promises
that it no longer knows of. The replica then abandons that journal and copies the readable rows into a new one. The new
journal has a new id, so that a voter that lost its grants is a different voter, and a permit holder that lost its
spending is a different holder. It has no view, so that the replica catches up from a peer that has the data, never on
its own.

Not promised: that all damage is found. The checksums have no key, and a disk that was rolled back as a whole, with its
high-water mark, is a consistent journal. Only the peers' knowledge of this replica reveals that (`Ledger.forgotten`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from actonce.core.journal import TEXT, UPDATE, Row, checksum
from actonce_crdt import CrdtError, Document, EntryInvalid, Record, TextDocument, decode
from actonce_crdt.ranges import Ranges

SNAPSHOT = "snapshot"
"""Kind of a row that takes the place of all rows between the first and it."""

NAMED_MAX = 3
"""Ranges of lost rows that are named one by one."""


@dataclass(frozen=True, slots=True)
class StoredRow:
    """A row as read from disk, with its stored checksum `sum`."""

    seq: int
    row: Row
    sum: bytes


@dataclass(frozen=True, slots=True)
class Verdict:
    """The intact `rows` of a journal, in order. `lost` describes the others, or is empty."""

    rows: tuple[Row, ...]
    lost: str


def is_intact(found: StoredRow) -> bool:
    """Whether a row is as it was written, in the place where it was written."""
    return found.sum == checksum(found.seq, found.row.kind, found.row.data)


def verify_rows(image: Sequence[StoredRow], durable: int) -> Verdict:
    """Find the intact rows and the lost ones. Rows up to `durable` are known to have been on disk.

    Args:
        durable: the largest seq recorded in the journal's head or its high-water mark.
    """
    sound = [found for found in image if is_intact(found)]
    last = max([durable, *(found.seq for found in image)], default=0)
    replaced = max((found.seq for found in sound if found.row.kind == SNAPSHOT), default=1)
    there = Ranges.of([(2, replaced), *((found.seq, found.seq + 1) for found in sound)])
    return Verdict(tuple(found.row for found in sound), name_rows(Ranges.of([(1, last + 1)]) - there))


def name_rows(missing: Ranges) -> str:
    """For people: "rows 3 to 7, 12 and 40 to 41", or "" for none."""
    if not missing:
        return ""
    spans = missing.spans
    named = [f"{start} to {end - 1}" if end - start > 1 else str(start) for start, end in spans[:NAMED_MAX]]
    rest = sum(end - start for start, end in spans[NAMED_MAX:])
    if rest:
        named.append(f"{rest} more")
    text = named[0] if len(named) == 1 else ", ".join(named[:-1]) + " and " + named[-1]
    return f"row{'' if text.isdigit() else 's'} {text}"


def make_texts(rows: Sequence[bytes]) -> TextDocument:
    """The texts that these rows make.

    Raises:
        CrdtError: they make none.
    """
    texts = TextDocument(1)
    for row in rows:
        texts.take(texts.parse(row))
    return texts


def make_document(updates: Sequence[bytes]) -> Document:
    """The document that these updates make.

    Raises:
        CrdtError: they make none.
    """
    document = Document("export", 1)
    for update in updates:
        document.integrate(update)
    return document


def readable_records(document: Document) -> Iterator[Record]:
    """The entries of a document that this version can decode."""
    for entry in document.entries():
        with suppress(EntryInvalid):
            yield decode(entry.data)


def applicable_updates(updates: Iterable[bytes]) -> list[bytes]:
    """The updates that a document accepts when they are applied in order.

    An update that depends on a lost row is dropped; if peers have it, it comes back from them.
    """
    document = Document("recovery", 1)
    taken = []
    for update in updates:
        try:
            document.integrate(update)
        except CrdtError:
            continue
        taken.append(update)
    return taken


def only_own(updates: Iterable[bytes], replica: str) -> bool:
    """Whether nobody else wrote any of these. Then a replica without a view knows only what it was asked for."""
    document = Document("recovery", 1)
    try:
        for update in updates:
            document.integrate(update)
    except CrdtError:
        return False
    return document.logs() in ([], [replica])


def salvaged(rows: Iterable[Row]) -> list[Row]:
    """The rows with which a new journal begins, in place of one that holds only these: updates, and no view."""
    rows = list(rows)
    updates = applicable_updates(row.data for row in rows if row.kind in (UPDATE, SNAPSHOT))
    texts = applicable_texts(row.data for row in rows if row.kind == TEXT)
    return [*(Row(UPDATE, update) for update in updates), *(Row(TEXT, text) for text in texts)]


def applicable_texts(rows: Iterable[bytes]) -> list[bytes]:
    """As `applicable_updates`, of the texts' document."""
    document = TextDocument(1)
    taken = []
    for row in rows:
        try:
            document.take(document.parse(row))
        except CrdtError:
            continue
        taken.append(row)
    return taken
