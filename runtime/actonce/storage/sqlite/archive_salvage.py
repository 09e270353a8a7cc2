"""Reads the intact archive rows from a copy of a damaged journal, one at a time."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import Contents
from actonce.storage.sqlite.archive import COLUMNS, read_head, to_row
from actonce.storage.sqlite.archive_check import has_archive, intact_contents
from actonce.storage.sqlite.disk_set import DiskSet
from actonce.storage.sqlite.salvage import UNREADABLE, connect_leniently

LISTINGS = (
    "NOT INDEXED ORDER BY number {0}",
    "INDEXED BY sqlite_autoindex_archive_1 ORDER BY key {0}",
    "INDEXED BY archive_by_state ORDER BY kind {0}, state {0}, stamp {0}",
)
"""A scan ends at the first damaged page. The table and two indexes each list all rows, and each can be read from both
ends, so that rows between damaged pages are found too."""


class ArchiveSalvage:
    """What is left of the archive in one database file."""

    def __init__(self, copy: Path) -> None:
        self._copy = copy
        self._stated = 0
        self._listed = 0
        self._intact = 0
        self.exists = False
        """Whether the file still shows that it had an archive."""
        with suppress(*UNREADABLE), closing(connect_leniently(copy)) as db:
            self.exists = has_archive(db)
            self._stated = sum(ArchiveHead.decode(read_head(db) or b"").rows.values())

    @property
    def lost(self) -> int:
        """How many rows are known to be damaged or gone, once `rows` was read to its end."""
        return (self._stated or self._listed) - min(self._intact, self._stated or self._listed)

    def rows(self, *, accept_loss: bool) -> Iterator[tuple[str, Contents]]:
        """The keys and contents of the rows that pass their checksums.

        Args:
            accept_loss: no peer will repair the incomplete rows. They count as lost, and only the entries that were
                added after their damage are kept.
        """
        with closing(connect_leniently(self._copy)) as db, closing(DiskSet[int]()) as seen:
            for number in filter(seen.add, _numbers(db)):
                self._listed += 1
                found = _read_row(db, number)
                if found is None:
                    continue
                key, contents = found
                if not (accept_loss and contents.incomplete):
                    self._intact += 1
                    yield key, contents
                elif contents.entries:
                    yield key, Contents(contents.entries)


def _numbers(db: sqlite3.Connection) -> Iterator[int]:
    for listing in LISTINGS:
        for direction in ("ASC", "DESC"):
            with suppress(*UNREADABLE):
                cursor = db.execute(f"SELECT number FROM archive {listing.format(direction)}")
                yield from (number for (number,) in cursor if isinstance(number, int))
                break


def _read_row(db: sqlite3.Connection, number: int) -> tuple[str, Contents] | None:
    try:
        values = db.execute(f"SELECT {COLUMNS} FROM archive WHERE number = ?", (number,)).fetchone()
    except UNREADABLE:
        return None
    if values is None:
        return None
    row = to_row(values)
    contents = intact_contents(row)
    return (row.key, contents) if contents is not None else None
