"""Builds the indexes of links and of open rows, for an archive that release 0.2.0 has written.

A release that lacks an index does not keep it up to date, and drops its flag whenever it writes the archive's head. So
an index without its flag is built anew, even if a later release had built it before a rollback.
"""

from __future__ import annotations

import sqlite3
from collections import Counter

from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import is_task_key, make_row
from actonce.storage.sqlite import archive, archive_check


def has_indexes(head: ArchiveHead) -> bool:
    """Whether both indexes are complete."""
    return head.linked and head.open_indexed


def build_indexes(db: sqlite3.Connection, head: ArchiveHead) -> None:
    """Fill both indexes from the rows, inside the caller's transaction, and update `head` to match.

    A damaged row is left out. The scrubber finds it later, and the row that a peer sends in its place is indexed.
    """
    db.execute("DELETE FROM archive_links")
    db.execute("DELETE FROM archive_open")
    awaiting: Counter[tuple[str, str]] = Counter()
    for found in archive_check.scan(db):
        if found.contents is None or not is_task_key(found.row.key):
            continue
        row = make_row(found.row.key, found.contents)
        archive.add_to_indexes(db, [row])
        if row.open_task is not None:
            awaiting[row.open_task.kind, row.open_task.awaits] += 1
    head.awaiting = dict(awaiting)
    head.linked = True
    head.open_indexed = True
