"""A file beside the journal that records damage found while the replica ran.

A start does not read the archive, so it would open the journal and fail at the same place again. With the marker it
treats the journal as damaged. Replacing the journal removes the marker.
"""

from __future__ import annotations

import sqlite3
from contextlib import suppress
from pathlib import Path

from actonce.core.errors import JournalDamaged, JournalFailed
from actonce.core.files import sync_file
from actonce.storage.sqlite.high_water_mark import sync_folder

FILE_NAME = "needs-repair"
UNKNOWN = "its replica found damage while it ran"

CORRUPT = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
IOERR_CORRUPTFS = 8458
"""Python names this code only if it was built with SQLite 3.34 or later."""
BAD_SECTOR = (sqlite3.SQLITE_IOERR_READ, sqlite3.SQLITE_IOERR_SHORT_READ, IOERR_CORRUPTFS)


def is_corruption(error: BaseException) -> bool:
    """Whether SQLite found the structure of the database damaged."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in CORRUPT


def is_damage(error: BaseException) -> bool:
    """Whether a read failed because of the file's bytes, and not because of a lock, a limit or a full disk."""
    bad_length = isinstance(error, MemoryError)
    return bad_length or is_corruption(error) or getattr(error, "sqlite_errorcode", 0) in BAD_SECTOR


def read_failure(path: Path, error: Exception) -> JournalDamaged | JournalFailed:
    """The error with which a replica stops after a failed read of the archive. Damage is recorded."""
    if is_damage(error):
        return record(path, f"its archive cannot be read: {error}")
    return JournalFailed(f"the archive in {path} cannot be read: {error}")


def record(path: Path, what: str) -> JournalDamaged:
    """Mark the journal file at `path` as damaged, and return the error with which its replica stops."""
    what = " ".join(what.split())
    with suppress(OSError):  # the first finding stays; on a disk that takes no file, the damage is found again
        with (path.parent / FILE_NAME).open("x", encoding="utf-8") as file:
            file.write(what + "\n")
            file.flush()
            sync_file(file.fileno())
        sync_folder(path.parent)
    advice = "Start the replica with --join to refetch what is lost, or see `actonce journal repair --help`."
    return JournalDamaged(f"the journal {path} is damaged ({what}). {advice}", what)


def read(folder: Path) -> str:
    """The recorded damage; empty if there is none."""
    try:
        return (folder / FILE_NAME).read_text(encoding="utf-8", errors="replace").strip() or UNKNOWN
    except FileNotFoundError:
        return ""
    except OSError:
        return UNKNOWN


def clear(folder: Path) -> None:
    """Remove the marker, because its journal is gone."""
    (folder / FILE_NAME).unlink(missing_ok=True)
