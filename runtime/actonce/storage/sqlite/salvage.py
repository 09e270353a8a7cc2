"""Reads the intact rows of a damaged journal. Works on copies, since SQLite repairs and discards data as it reads."""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from actonce.core.journal import Row, checksum
from actonce.storage.recovery import StoredRow, Verdict, is_intact, verify_rows
from actonce.storage.sqlite.connection import open_database
from actonce.storage.sqlite.high_water_mark import read_mark
from actonce.storage.sqlite.store import FILE_NAME, log_of

UNREADABLE = (sqlite3.Error, UnicodeError, MemoryError, OverflowError)
"""What reading a damaged database raises; MemoryError: a damaged length."""
SECTOR_BYTES = 4096
"""What a disk gives or refuses as a whole, at most."""
ROW_BYTES_MIN = 20
"""A row takes more in the file, with its numbers, its kind and its checksum."""


@dataclass(frozen=True, slots=True)
class Salvage:
    """The readable part of a journal. `identity` is its first row, or {}; `journal` is its id, or "" if unknown."""

    identity: dict[str, Any]
    journal: str
    verdict: Verdict
    copy: Path
    """A copy of the database, from which `archive_salvage.py` reads. It is removed when `salvage` ends."""


@contextmanager
def salvage(folder: Path) -> Iterator[Salvage]:
    """All rows of the journal in `folder` that are as they were written. The folder is left as it is.

    The caller holds its lock. OSError passes through: a copy of the files has to fit there, or among temporary files.
    """
    for left in folder.glob("salvage-*"):  # of a process that was killed here
        shutil.rmtree(left, ignore_errors=True)
    try:
        scratch = _copy(folder, folder)
    except OSError:  # the disk is full, or cannot be written
        scratch = _copy(folder, None)
    with scratch as name:
        copy = Path(name) / FILE_NAME
        image, head = read_image(copy)
        if not image and log_of(copy).exists():  # with a log that stops SQLite: what is in the main file
            log_of(copy).unlink()
            image, head = read_image(copy)
        marked = read_mark(folder)
        verdict = verify_rows(image, max(head, marked.seq if marked is not None else 0))
        identity = {}
        if image and image[0].seq == 1 and is_intact(image[0]) and image[0].row.kind == "journal":
            identity = json.loads(image[0].row.data)
        journal = identity.get("id", marked.journal if marked is not None else "")
        yield Salvage(identity=identity, journal=journal, verdict=verdict, copy=copy)


def _copy(folder: Path, room: Path | None) -> tempfile.TemporaryDirectory[str]:
    """Copy the files to a new directory in `room`, by default where temporary files are."""
    scratch = tempfile.TemporaryDirectory(dir=room, prefix="salvage-")
    try:
        for file in (folder / FILE_NAME, log_of(folder / FILE_NAME)):
            if file.is_file():
                copy_readable(file, Path(scratch.name) / file.name)
    except OSError:
        scratch.cleanup()
        raise
    return scratch


def copy_readable(source: Path, target: Path) -> None:
    """Copy a file, with zeros for sectors that cannot be read: they fail every checksum."""
    with source.open("rb") as file, target.open("wb") as copy:
        size = os.fstat(file.fileno()).st_size
        for start in range(0, size, SECTOR_BYTES):
            try:
                data = os.pread(file.fileno(), SECTOR_BYTES, start)
            except OSError:
                data = bytes(min(SECTOR_BYTES, size - start))
            copy.write(data)


def connect_leniently(copy: Path) -> sqlite3.Connection:
    """A connection that reads on when the file is shorter than its header says, or part of its schema is damaged."""
    db = open_database(copy)
    db.execute("PRAGMA locking_mode=EXCLUSIVE").fetchall()  # no index file: a lack of room for it would look like loss
    db.execute("PRAGMA writable_schema=ON")
    return db


def read_image(path: Path) -> tuple[list[StoredRow], int]:
    """The rows that SQLite still finds, in order, and the seq in the head, or 0 if the head is damaged."""
    if not path.is_file():
        return [], 0
    try:
        with closing(connect_leniently(path)) as db:
            head = _head(db)
            return list(_rows(db, head)), head
    except UNREADABLE:
        return [], 0


def _head(db: sqlite3.Connection) -> int:
    try:
        seq, state, stated = db.execute("SELECT seq, state, sum FROM head").fetchone()
        return int(seq) if stated == checksum(seq, state, b"head") else 0
    except (*UNREADABLE, TypeError, AttributeError):
        return 0


def _rows(db: sqlite3.Connection, head: int) -> Iterator[StoredRow]:
    """In order as long as that works; beyond a page that cannot be read, one by one. No more of them than the file has
    room for: where a snapshot took their place, the numbers of years may be missing."""
    last = 0
    try:
        for seq, kind, data, stated in db.execute("SELECT seq, kind, data, sum FROM rows ORDER BY seq"):
            if isinstance(seq, int) and seq > last and isinstance(kind, str) and isinstance(data, bytes):
                found = StoredRow(seq, Row(kind, data), stated)
                if is_intact(found):  # else its number may be the damage
                    last = seq
                    yield found
        return
    except UNREADABLE:
        pass
    (size,) = db.execute("SELECT page_count * page_size FROM pragma_page_count(), pragma_page_size()").fetchone()
    for seq in range(max(last + 1, head - size // ROW_BYTES_MIN), head + 1):
        try:
            row = db.execute("SELECT kind, data, sum FROM rows WHERE seq = ?", (seq,)).fetchone()
        except UNREADABLE:
            continue
        if row is not None and isinstance(row[0], str) and isinstance(row[1], bytes):
            yield StoredRow(seq, Row(row[0], row[1]), row[2])
