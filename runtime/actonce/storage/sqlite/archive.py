"""The archive tables in the journal's SQLite database.

    archive(number, key, ..., data)     one row per task or memory key; `number` is its place in the change feed
    archive_blobs(digest, key)          the blobs that each row refers to
    archive_links(task, link, since)    the conversation or parent of each task that has one
    archive_open(asked, task, ...)      an `OpenTask` for each open row
    archive_terms(term, since, task)    one search term for each attribute of a task: see `attribute_index.py`
    archive_head(one, data, sum)        totals and cursors, replaced by every batch

The journal's thread writes them. Readers use read-only connections of their own, which WAL mode never blocks.
"""

from __future__ import annotations

import sqlite3
import threading  # noqa: TID251 - a lock, because several threads use the real archive
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from actonce.core.archive import (
    AWAITS_SIGNAL,
    LIVE,
    ArchiveBatch,
    ArchiveRow,
    OpenOrder,
    OpenTask,
    Position,
    RowChange,
)
from actonce.core.errors import JournalFailed
from actonce.core.journal import checksum
from actonce.storage.archive_rows import TASK_PREFIX, is_task_key, subject
from actonce.storage.open_tasks import task_digest
from actonce.storage.sqlite import attribute_index, damage_marker
from actonce.storage.sqlite.connection import open_read_only
from actonce.storage.sqlite.open_reads import OpenReads
from actonce.storage.sqlite.statements import insert_rows

SCHEMA = (
    """CREATE TABLE IF NOT EXISTS archive (
        number INTEGER PRIMARY KEY, key BLOB NOT NULL UNIQUE, kind TEXT NOT NULL, state TEXT NOT NULL,
        stamp INTEGER NOT NULL, flags INTEGER NOT NULL, effects TEXT NOT NULL, sum BLOB NOT NULL, data BLOB NOT NULL
    )""",
    "CREATE INDEX IF NOT EXISTS archive_by_state ON archive (kind, state, stamp)",
    "CREATE INDEX IF NOT EXISTS archive_flagged ON archive (stamp, flags) WHERE flags != 0",
    f"CREATE INDEX IF NOT EXISTS archive_live ON archive (key) WHERE state = '{LIVE}'",
    "CREATE TABLE IF NOT EXISTS archive_blobs (digest BLOB, key BLOB, PRIMARY KEY (digest, key)) WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS archive_blobs_by_key ON archive_blobs (key)",
    "CREATE TABLE IF NOT EXISTS archive_head (one INTEGER PRIMARY KEY, data BLOB NOT NULL, sum BLOB NOT NULL)",
    "CREATE TABLE IF NOT EXISTS archive_links (task BLOB PRIMARY KEY, link BLOB, since INTEGER) WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS archive_by_link ON archive_links (link, since)",
    """CREATE TABLE IF NOT EXISTS archive_open (
        asked INTEGER, task TEXT, stamp INTEGER, kind TEXT, due_ms INTEGER, awaits TEXT, conversation TEXT,
        digest TEXT UNIQUE, PRIMARY KEY (asked, task)
    ) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS archive_open_due ON archive_open (kind, due_ms, asked, task)",
    "CREATE INDEX IF NOT EXISTS archive_open_turns ON archive_open (conversation, asked, task)",
    f"CREATE INDEX IF NOT EXISTS archive_open_signals ON archive_open (stamp, task) WHERE awaits = '{AWAITS_SIGNAL}'",
    *attribute_index.SCHEMA,
)

# Damage can change the type of a value. The casts turn that into a row that fails its checksum.
COLUMNS = """CAST(key AS BLOB), CAST(kind AS BLOB), CAST(state AS BLOB), CAST(stamp AS INTEGER),
    CAST(flags AS INTEGER), CAST(effects AS BLOB), CAST(sum AS BLOB), CAST(data AS BLOB)"""

KEYS_PER_QUERY = 500
"""Below the limit on parameters of every SQLite version."""


def create_tables(db: sqlite3.Connection) -> None:
    """Add those of the archive's tables that are missing, inside the caller's transaction."""
    for statement in SCHEMA:
        db.execute(statement)


def write_batch(db: sqlite3.Connection, batch: ArchiveBatch) -> None:
    """Apply a batch, inside the caller's transaction."""
    deleted = [(key.encode(),) for key in batch.deletes]
    db.executemany("DELETE FROM archive WHERE key = ?", deleted)
    db.executemany("DELETE FROM archive_links WHERE task = ?", deleted)
    _remove_closed_rows(db, batch)
    add_to_indexes(db, [write.row for write in batch.writes])
    attribute_index.write(db, batch)
    if db.execute("SELECT 1 FROM archive_blobs LIMIT 1").fetchone():
        replaced = [(write.row.key.encode(),) for write in batch.writes]
        db.executemany("DELETE FROM archive_blobs WHERE key = ?", deleted + replaced)
    insert_rows(
        db,
        "INSERT OR REPLACE INTO archive",
        [
            (number, row.key.encode(), row.kind, row.state, row.stamp, row.flags, row.effects, row.checksum, row.data)
            for number, row, _ in batch.writes
        ],
    )
    insert_rows(
        db,
        "INSERT OR IGNORE INTO archive_blobs",
        [(digest, write.row.key.encode()) for write in batch.writes for digest in write.blobs],
    )
    write_head(db, batch.head)


def write_head(db: sqlite3.Connection, head: bytes) -> None:
    """Replace the archive's head, inside the caller's transaction."""
    db.execute("INSERT OR REPLACE INTO archive_head VALUES (1, ?, ?)", (head, _head_checksum(head)))


def add_to_indexes(db: sqlite3.Connection, rows: Sequence[ArchiveRow]) -> None:
    """Enter these rows in the indexes of links and of open rows, inside the caller's transaction."""
    links = [(row.key.encode(), row.link.encode(), row.stamp) for row in rows if row.link]
    insert_rows(db, "INSERT OR REPLACE INTO archive_links", links)
    entries = [row.open_task for row in rows if row.open_task is not None]
    insert_rows(db, "INSERT OR REPLACE INTO archive_open", entries)


def _remove_closed_rows(db: sqlite3.Connection, batch: ArchiveBatch) -> None:
    """Take the rows that a batch deletes or closes out of the index of open rows."""
    if db.execute("SELECT 1 FROM archive_open LIMIT 1").fetchone():
        closed = [*batch.deletes, *(write.row.key for write in batch.writes if write.row.open_task is None)]
        digests = [task_digest(subject(key)) for key in closed if is_task_key(key)]
        for start in range(0, len(digests), KEYS_PER_QUERY):
            chunk = digests[start : start + KEYS_PER_QUERY]
            db.execute(f"DELETE FROM archive_open WHERE digest IN ({','.join('?' * len(chunk))})", chunk)


def open_tasks_query(order: OpenOrder, fields: int) -> str:
    """The statement of `ArchiveReader.open_tasks`, for a start of so many fields and a limit."""
    condition = f"({', '.join(order.value[:fields])}) >= ({','.join('?' * fields)})"
    return f"SELECT * FROM archive_open WHERE {condition} ORDER BY {', '.join(order.value)} LIMIT ?"


def read_head(db: sqlite3.Connection) -> bytes | None:
    """The head of the last batch: empty if there was none, and None if it is damaged."""
    found = db.execute("SELECT data, sum FROM archive_head").fetchall()
    if not found:
        return None if db.execute("SELECT 1 FROM archive LIMIT 1").fetchone() else b""
    data, stated = found[0]
    return data if len(found) == 1 and isinstance(data, bytes) and stated == _head_checksum(data) else None


def _head_checksum(head: bytes) -> bytes:
    return checksum(0, "archive", head)


def to_row(values: Sequence[Any]) -> ArchiveRow:
    """The row for one result of `COLUMNS`."""
    key, kind, state, stamp, flags, effects, stated, data = values
    return ArchiveRow(
        key=_text(key),
        kind=_text(kind),
        state=_text(state),
        stamp=stamp or 0,
        flags=flags or 0,
        effects=_text(effects),
        checksum=stated or b"",
        data=data or b"",
    )


def _text(value: bytes | None) -> str:
    return value.decode(errors="replace") if value else ""


class SqliteArchive:
    """The `ArchiveReader` of a journal file. It keeps one connection for each thread that reads at the same time."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.reads = OpenReads()
        self._idle: list[sqlite3.Connection] = []
        self._lock = threading.Lock()
        self._closed = False

    def get(self, key: str) -> ArchiveRow | None:
        found = self._query(f"SELECT {COLUMNS} FROM archive WHERE key = ?", [key.encode()])
        return to_row(found[0]) if found else None

    def checksums(self, keys: Sequence[str]) -> dict[str, bytes]:
        found = self._by_keys("CAST(sum AS BLOB)", keys)
        return {_text(key): stated or b"" for key, stated in found}

    def small_rows(self, keys: Sequence[str], size_max: int) -> dict[str, tuple[bytes, bytes]]:
        found = self._by_keys("CAST(sum AS BLOB), CAST(data AS BLOB)", keys, f"AND length(data) <= {size_max}")
        return {_text(key): (stated or b"", data or b"") for key, stated, data in found}

    def _by_keys(self, columns: str, keys: Sequence[str], condition: str = "") -> list[Any]:
        """Select the key and these columns of the rows with these keys."""
        found = []
        for start in range(0, len(keys), KEYS_PER_QUERY):
            chunk = [key.encode() for key in keys[start : start + KEYS_PER_QUERY]]
            marks = ",".join("?" * len(chunk))
            sql = f"SELECT CAST(key AS BLOB), {columns} FROM archive WHERE key IN ({marks}) {condition}"
            found += self._query(sql, chunk)
        return found

    def changes(self, after: int, limit: int) -> list[RowChange]:
        sql = "SELECT number, CAST(key AS BLOB), CAST(sum AS BLOB) FROM archive WHERE number > ? ORDER BY 1 LIMIT ?"
        return [
            RowChange(number, _text(key), stated or b"") for number, key, stated in self._query(sql, [after, limit])
        ]

    def by_state(self, kind: str, state: str, after: Position | None, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        source = "archive INDEXED BY archive_by_state WHERE kind = ? AND state = ?"
        return self._by_position(source, [kind, state], after, limit, reverse=reverse)

    def flagged(self, flags: int, after: Position | None, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        source = "archive INDEXED BY archive_flagged WHERE flags != 0 AND flags & ? != 0"
        return self._by_position(source, [int(flags)], after, limit, reverse=reverse)

    def linked(self, link: str, after: Position | None, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        beyond, direction = ("<", "DESC") if reverse else (">", "ASC")
        source = "archive_links CROSS JOIN archive ON key = task AND stamp = since WHERE link = ?"
        parameters: list[Any] = [link.encode()]
        if after is not None:
            source += f" AND (since, task) {beyond} (?, ?)"
            parameters += [after[0], after[1].encode()]
        sql = f"SELECT {COLUMNS} FROM {source} ORDER BY since {direction}, task {direction} LIMIT ?"
        return [to_row(values) for values in self._query(sql, [*parameters, limit])]

    def with_terms(self, terms: Sequence[bytes], before: Position, limit: int) -> list[ArchiveRow]:
        keys = attribute_index.search(self._query, terms, before, limit)
        marks = ",".join("?" * len(keys))
        sql = f"SELECT {COLUMNS} FROM archive WHERE key IN ({marks}) ORDER BY stamp DESC, key DESC"
        return [to_row(values) for values in self._query(sql, keys)]

    def open_tasks(self, order: OpenOrder, start: tuple[int | str, ...], limit: int) -> list[OpenTask]:
        return list(map(OpenTask._make, self._query(open_tasks_query(order, len(start)), [*start, limit])))

    def awaiting_signal(self, before: Position, limit: int) -> list[ArchiveRow]:
        page = f"""SELECT task FROM archive_open INDEXED BY archive_open_signals
            WHERE awaits = '{AWAITS_SIGNAL}' AND (stamp, task) < (?, ?) ORDER BY stamp DESC, task DESC LIMIT ?"""
        source = f"({page}) CROSS JOIN archive ON key = CAST('{TASK_PREFIX}' || task AS BLOB)"
        sql = f"SELECT {COLUMNS} FROM {source} ORDER BY stamp DESC, key DESC"
        return [to_row(values) for values in self._query(sql, [before[0], subject(before[1]), limit])]

    def asked_of_open(self, skip: int) -> int | None:
        found = self._query("SELECT asked FROM archive_open ORDER BY asked LIMIT 1 OFFSET ?", [skip])
        return int(found[0][0]) if found else None

    def _by_position(
        self, source: str, parameters: list[Any], after: Position | None, limit: int, *, reverse: bool
    ) -> list[ArchiveRow]:
        beyond, direction = ("<", "DESC") if reverse else (">", "ASC")
        if after is not None:
            stamp, key = after
            source += f" AND stamp {beyond}= ? AND (stamp != ? OR key {beyond} ?)"
            parameters = [*parameters, stamp, stamp, key.encode()]
        sql = f"SELECT {COLUMNS} FROM {source} ORDER BY stamp {direction}, key {direction} LIMIT ?"
        return [to_row(values) for values in self._query(sql, [*parameters, limit])]

    def live_rows(self, above: str, below: str, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        source = f"archive INDEXED BY archive_live WHERE state = '{LIVE}' AND key > ? AND key < ?"
        sql = f"SELECT {COLUMNS} FROM {source} ORDER BY key {'DESC' if reverse else 'ASC'} LIMIT ?"
        return [to_row(values) for values in self._query(sql, [above.encode(), below.encode(), limit])]

    def live_keys(self, above: str, below: str) -> list[str]:
        source = f"archive INDEXED BY archive_live WHERE state = '{LIVE}' AND key > ? AND key < ?"
        found = self._query(f"SELECT CAST(key AS BLOB) FROM {source}", [above.encode(), below.encode()])
        return [key.decode(errors="replace") for (key,) in found]

    def rows_between(self, above: str, below: str, limit: int) -> list[ArchiveRow]:
        sql = f"SELECT {COLUMNS} FROM archive WHERE key > ? AND key < ? ORDER BY key LIMIT ?"
        return [to_row(values) for values in self._query(sql, [above.encode(), below.encode(), limit])]

    def refers_to(self, digest: bytes) -> bool:
        return bool(self._query("SELECT 1 FROM archive_blobs WHERE digest = ? LIMIT 1", [digest]))

    def blob_refs(self, after: bytes, limit: int) -> list[bytes]:
        sql = "SELECT DISTINCT digest FROM archive_blobs WHERE digest > ? ORDER BY digest LIMIT ?"
        return [digest for (digest,) in self._query(sql, [after, limit])]

    def close(self) -> None:
        """Close the connections. Call it before the writer closes, so that the writer can remove the log."""
        with self._lock:
            self._closed = True
            while self._idle:
                self._idle.pop().close()

    def _query(self, sql: str, parameters: Sequence[Any]) -> list[Any]:
        db = None
        try:
            db = self._acquire()
            self.reads.begun_at[db] = self.reads.commits
            return db.execute(sql, parameters).fetchall()
        except (sqlite3.Error, MemoryError) as error:  # MemoryError: a damaged length
            raise damage_marker.read_failure(self._path, error) from None
        finally:
            if db is not None:
                del self.reads.begun_at[db]
                self._release(db)

    def _acquire(self) -> sqlite3.Connection:
        with self._lock:
            if self._closed:
                raise JournalFailed(f"the journal {self._path} is closed: its replica has stopped")
            if self._idle:
                return self._idle.pop()
        return open_read_only(self._path)

    def _release(self, db: sqlite3.Connection) -> None:
        with self._lock:
            if self._closed:
                db.close()
            else:
                self._idle.append(db)
