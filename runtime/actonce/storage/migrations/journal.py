"""Moves a journal of an earlier release to the oldest format that this release writes.

The whole migration is one transaction. So after a crash or a full disk, the journal is either migrated or as the
earlier release has left it, and the next start tries again.
"""

from __future__ import annotations

import sqlite3

from actonce.storage.archive_head import ArchiveHead
from actonce.storage.migrations.archive_indexes import build_indexes, has_indexes
from actonce.storage.migrations.formats import ZEROED_FORMAT, read_format, write_format
from actonce.storage.sqlite import archive
from actonce_crdt import OLDEST_VERSION


def needs_migration(db: sqlite3.Connection, archive_head: bytes) -> bool:
    """Whether `migrate` has anything to do.

    The format alone does not tell. Release 0.9.0 built the indexes bit by bit, and may have stopped halfway.
    """
    return read_format(db) < OLDEST_VERSION or not has_indexes(ArchiveHead.decode(archive_head))


def migrate(db: sqlite3.Connection, archive_head: bytes) -> bytes:
    """Migrate a verified journal, inside the caller's transaction. Returns the new head of its archive."""
    stored_format = read_format(db)
    archive.create_tables(db)
    head = ArchiveHead.decode(archive_head)
    if not has_indexes(head):
        build_indexes(db, head)
        archive_head = head.encode()
        archive.write_head(db, archive_head)
    if stored_format < ZEROED_FORMAT:
        # Free pages may still hold deleted rows. Without its mark, the first erasure rewrites the whole file.
        db.execute("PRAGMA user_version=0")
    write_format(db, max(stored_format, OLDEST_VERSION))
    return archive_head
