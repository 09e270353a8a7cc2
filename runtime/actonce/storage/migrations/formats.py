"""The formats of journals and backups. A journal's format has the number of the mesh version that it may hold.

| Journal format | Release        | Differs from the one before                                               |
|----------------|----------------|---------------------------------------------------------------------------|
| 1              | 0.1.0          | It has only the tables `rows` and `head`.                                 |
| 2              | 0.2.0          | It has an archive, without the indexes of links and of open rows.         |
| 3              | 0.3.0          | It has those indexes, and SQLite overwrites what it deletes.              |
| 4 to 6         | 0.4.0 to 0.8.0 | Only the entries are new.                                                 |
| 7              | 0.9.0          | The archive has an index of attributes.                                   |
| 8              | 1.0.0          | Only the entries are new.                                                 |

The tools that verify, export or repair a journal never migrate it, since the release that wrote it may still need it.
"""

from __future__ import annotations

import json
import sqlite3
from typing import Any

from actonce.core.journal import checksum

FIRST_FORMAT = 1
ARCHIVE_FORMAT = 2
ZEROED_FORMAT = 3

FIRST_EXPORT_FORMAT = 1
"""A backup of release 0.1.0. It has no rows, blobs or counts of them, and its digest is in its first line."""


def read_format(db: sqlite3.Connection) -> int:
    """The format that row 1 states."""
    written: int = _read_identity(db)["format"]
    return written


def write_format(db: sqlite3.Connection, journal_format: int) -> None:
    """State another format in row 1, inside the caller's transaction. Releases below it then refuse the journal."""
    data = json.dumps(_read_identity(db) | {"format": journal_format}, sort_keys=True).encode()
    db.execute("UPDATE rows SET data = ?, sum = ? WHERE seq = 1", (data, checksum(1, "journal", data)))


def has_archive(journal_format: int) -> bool:
    """Whether a journal of this format has the archive's tables."""
    return journal_format >= ARCHIVE_FORMAT


def _read_identity(db: sqlite3.Connection) -> dict[str, Any]:
    identity: dict[str, Any] = json.loads(db.execute("SELECT data FROM rows WHERE seq = 1").fetchone()[0])
    return identity
