"""Verifies the archive tables. Call these inside a read transaction; SQLite's errors pass through."""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain

from actonce.core.archive import LIVE, ArchiveRow, OpenOrder
from actonce.storage.archive_head import FINGERPRINT_MODULUS, ArchiveHead
from actonce.storage.archive_rows import OPEN, Contents, RowInvalid, is_intact, make_row, read_contents
from actonce.storage.sqlite.archive import COLUMNS, open_tasks_query, read_head, to_row


@dataclass(frozen=True, slots=True)
class ScannedRow:
    """A row as the table holds it."""

    number: int
    row: ArchiveRow
    contents: Contents | None
    """None if the row is damaged."""


def has_archive(db: sqlite3.Connection) -> bool:
    """Whether the database has the archive tables."""
    return db.execute("SELECT 1 FROM sqlite_master WHERE name = 'archive'").fetchone() is not None


def intact_contents(row: ArchiveRow) -> Contents | None:
    """The entries of a row; None if it is damaged."""
    try:
        return read_contents(row.data) if is_intact(row) else None
    except RowInvalid:
        return None


def scan(db: sqlite3.Connection, after: int = 0) -> Iterator[ScannedRow]:
    """The rows whose change number is above `after`, in that order, one at a time."""
    cursor = db.execute(f"SELECT number, {COLUMNS} FROM archive WHERE number > ? ORDER BY number", (after,))
    for number, *values in cursor:
        row = to_row(values)
        yield ScannedRow(number, row, intact_contents(row))


def index_damage(db: sqlite3.Connection, found: ScannedRow) -> str:
    """Describe the first index that does not lead to this row; empty if all do."""
    row = found.row
    key = row.key.encode()
    lookups: dict[str, tuple[str, tuple[object, ...]]] = {
        "sqlite_autoindex_archive_1": ("key = ?", (key,)),
        "archive_by_state": ("kind = ? AND state = ? AND stamp = ?", (row.kind, row.state, row.stamp)),
    }
    if row.flags:
        lookups["archive_flagged"] = ("flags != 0 AND stamp = ? AND flags = ?", (row.stamp, row.flags))
    if row.state == LIVE:
        lookups["archive_live"] = (f"state = '{LIVE}' AND key = ?", (key,))
    for index, (condition, values) in lookups.items():
        sql = f"SELECT 1 FROM archive INDEXED BY {index} WHERE {condition} AND number = ?"
        if not db.execute(sql, (*values, found.number)).fetchone():
            return f"the archived row {row.key!r} is missing from the index {index}"
    for digest in found.contents.blobs if found.contents is not None else ():
        if not db.execute("SELECT 1 FROM archive_blobs WHERE digest = ? AND key = ?", (digest, key)).fetchone():
            return f"a blob reference of the archived row {row.key!r} is missing from its index"
    return _open_index_damage(db, found) if row.state == OPEN else ""


def _open_index_damage(db: sqlite3.Connection, found: ScannedRow) -> str:
    """A task that this index has lost would never wake."""
    entry = make_row(found.row.key, found.contents).open_task if found.contents is not None else None
    head = read_head(db)
    if entry is None or not head or not ArchiveHead.decode(head).open_indexed:
        return ""
    for order in OpenOrder:
        start = order.position(entry)
        if db.execute(open_tasks_query(order, len(start)), (*start, 1)).fetchone() != entry:
            return f"the archived row {found.row.key!r} is missing from the index of open tasks"
    return ""


def recount(db: sqlite3.Connection) -> ArchiveHead:
    """A head with only the `totals` of the stored rows. It cannot be paced, so no Python code runs for a row."""
    rows: Counter[tuple[str, str]] = Counter()
    effects: Counter[str] = Counter()
    groups = db.execute("SELECT CAST(kind AS BLOB), CAST(state AS BLOB), CAST(effects AS BLOB) FROM archive")
    for texts, count in Counter(groups).items():  # GROUP BY would sort all rows in RAM
        kind, state, labels = ((text or b"").decode(errors="replace") for text in texts)
        rows[kind, state] += count
        for label in labels.split(",") if labels else ():
            effects[label] += count
    (size,) = db.execute("SELECT coalesce(sum(length(data)), 0) FROM archive").fetchone()
    checksums = chain.from_iterable(db.execute("SELECT CAST(sum AS BLOB) FROM archive WHERE sum IS NOT NULL"))
    fingerprint = sum(map(int.from_bytes, checksums)) % FINGERPRINT_MODULUS
    return ArchiveHead(fingerprint=fingerprint, size=size, rows=dict(rows), effects=dict(effects))


def missing_rows(stated: ArchiveHead, count: int) -> str:
    """Describe the difference between the number of rows in the head and the number found; empty if there is none."""
    expected = sum(stated.rows.values())
    return f"its archive has {count} rows instead of {expected}" if count != expected else ""


def structure_damage(db: sqlite3.Connection, *, indexes: bool) -> str:
    """SQLite's own verdict on the whole file, if it is bad. With `indexes`, it compares them with their tables too."""
    (verdict,) = db.execute(f"PRAGMA {'integrity_check' if indexes else 'quick_check'}(1)").fetchone()
    return "" if verdict == "ok" else " ".join(str(verdict).split())
