"""Opens every SQLite connection, so that stored values stay in the data folder.

By default SQLite spills the undo data of large statements, and sorted results, to the system's temporary folder. That
may be read-only or unencrypted, and no erasure reaches it. See https://www.sqlite.org/tempfiles.html
"""

from __future__ import annotations

import os
import sqlite3
from pathlib import Path

from actonce.core.errors import JournalUnreadable

VERSION_MIN = (3, 16)
"""The first with row values and with pragmas as tables."""


def open_database(address: Path | str) -> sqlite3.Connection:
    """Open a file or a URI in autocommit mode. One thread at a time may use the connection."""
    db = sqlite3.connect(address, uri=isinstance(address, str), isolation_level=None, check_same_thread=False)
    db.execute("PRAGMA temp_store=MEMORY")
    return db


def open_read_only(path: Path, *, immutable: bool = False) -> sqlite3.Connection:
    """An `immutable` connection takes no lock, and neither reads nor makes a write-ahead log."""
    return open_database(path.resolve().as_uri() + ("?mode=ro&immutable=1" if immutable else "?mode=ro"))


def has_temp_folder() -> bool:
    """Whether SQLite would find a folder for a temporary file."""
    folders = (os.environ.get("SQLITE_TMPDIR"), os.environ.get("TMPDIR"), "/var/tmp", "/usr/tmp", "/tmp", ".")
    return any(folder and os.access(folder, os.W_OK | os.X_OK) for folder in folders)


def require_version() -> None:
    """
    Raises:
        JournalUnreadable: Python's SQLite is too old.
    """
    if sqlite3.sqlite_version_info < VERSION_MIN:
        raise JournalUnreadable(
            f"a journal needs SQLite {'.'.join(map(str, VERSION_MIN))} or later, and this Python has "
            f"{sqlite3.sqlite_version}: use a Python that was built with a later one"
        )
