"""The archive's index of attributes: for each search term, the tasks that have it, in the order of their submission.

A term is a digest of a name and a value (`core/attributes.py`). The index is derived from the rows, and changes in the
same transaction as they do. Only journals of format 7 can hold attributes, so no earlier row needs to be added to it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from typing import Any

from actonce.core.archive import ArchiveBatch, Position
from actonce.storage.sqlite.statements import insert_rows

SCHEMA = (
    """CREATE TABLE IF NOT EXISTS archive_terms (
        term BLOB, since INTEGER, task BLOB, PRIMARY KEY (term, since, task)
    ) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS archive_terms_by_task ON archive_terms (task)",
)

STRETCH = 256
"""The entries that one query of a search examines."""
COUNTED_MAX = 2_000
"""Terms with at least so many tasks count as equally common."""

Query = Callable[[str, Sequence[Any]], list[Any]]

_BEFORE = "term = ? AND (since, task) < (?, ?)"
_HAS_TERM = "EXISTS (SELECT 1 FROM archive_terms WHERE term = ? AND since = found.since AND task = found.task)"


def write(db: sqlite3.Connection, batch: ArchiveBatch) -> None:
    """Bring the index in step with a batch, inside the caller's transaction."""
    if db.execute("SELECT 1 FROM archive_terms LIMIT 1").fetchone():
        changed = [*batch.deletes, *(write.row.key for write in batch.writes)]
        db.executemany("DELETE FROM archive_terms WHERE task = ?", [(key.encode(),) for key in changed])
    entries = [(term, row.stamp, row.key.encode()) for _, row, _ in batch.writes for term in row.search_terms]
    if entries:
        insert_rows(db, "INSERT OR IGNORE INTO archive_terms", entries)


def search(query: Query, terms: Sequence[bytes], before: Position, limit: int) -> list[bytes]:
    """The keys for `ArchiveReader.with_terms`, newest first.

    It walks along the rarest term, and looks the others up. The last task of each stretch is returned even if it lacks
    one of those. That bounds the work of one call, so that two common terms with few tasks in common block nobody.
    """
    position = (before[0], before[1].encode())
    rarest, *others = terms if len(terms) == 1 else sorted(terms, key=lambda term: _count(query, term, position))
    has_others = " AND ".join([_HAS_TERM] * len(others)) or "1"
    sql = (
        f"SELECT CAST(since AS INTEGER), CAST(task AS BLOB), {has_others} FROM archive_terms AS found "
        f"WHERE {_BEFORE} ORDER BY since DESC, task DESC LIMIT ?"
    )
    stretch_size = STRETCH if others else limit
    keys: list[bytes] = []
    while len(keys) < limit:
        stretch = query(sql, [*others, rarest, *position, stretch_size])
        keys += [task for _, task, matches in stretch if matches]
        if len(stretch) < stretch_size:
            break
        since, task, matches = stretch[-1]
        if not matches:
            keys.append(task)
        position = (since, task)
    return keys[:limit]


def _count(query: Query, term: bytes, position: tuple[int, bytes]) -> int:
    sql = f"SELECT count(*) FROM (SELECT 1 FROM archive_terms WHERE {_BEFORE} LIMIT {COUNTED_MAX})"
    return int(query(sql, [term, *position])[0][0])
