"""Notices that the files of an open journal have been deleted, moved or replaced.

Writes to an open file succeed wherever the file is, and even if it has no name any more. But the next start looks at
the path, and would repeat all work that it does not find there. So the journal commits nothing while its files are not
in their place. To the mesh, that is a disk that hangs.

Not noticed: a program that overwrites the content of the files where they are.
"""

from __future__ import annotations

import os
import sqlite3
import tempfile
from pathlib import Path

from actonce.core.problems import Problem
from actonce.storage.sqlite.store import Store

MISSES_MAX = 1
"""A network file system may miss a file once, so only the next miss in a row counts."""
STORES_NOTHING = "It stores nothing and does not act, because its next start would forget that work and repeat it."


class Place:
    """Remembers which file each of these paths leads to. They must be open, so that no other file gets their inode."""

    def __init__(self, *paths: Path) -> None:
        self._files = {path: path.stat() for path in paths}
        self._misses = 0

    @property
    def is_lost(self) -> bool:
        """Whether the latest looks have not found all the files."""
        return self._misses > MISSES_MAX

    def look(self) -> None:
        """Look for the files. A network file system may block the thread."""
        try:
            is_there = all(os.path.samestat(path.stat(), opened) for path, opened in self._files.items())
        except FileNotFoundError, NotADirectoryError:
            is_there = False
        except OSError:
            return  # this says nothing about the files, and a disk that stays broken fails the next commit
        self._misses = 0 if is_there else self._misses + 1


def moved(folder: Path) -> Problem:
    """The warning of a replica whose database still exists somewhere."""
    return Problem(
        "data folder moved",
        f"this replica's files are no longer all in its data folder {folder}. {STORES_NOTHING} If you have moved the "
        "folder, move it back, and the replica goes on. Otherwise restart it, with --data naming where its files are.",
    )


def rescue(store: Store, folder: Path) -> Problem:
    """Copy a deleted database, which would vanish with this process, and return the warning that names the copy.

    Nothing may be committed afterwards. The copy then has every vote, so the replica can safely start from it.
    """
    try:
        copy = Path(tempfile.mkdtemp(prefix="actonce-rescued-"))  # not in the folder, which `rm` may still be emptying
        store.copy_to(copy)
    except (sqlite3.Error, OSError) as error:
        cure = (
            f"The journal could not be copied ({error}). Stop the replica, and start it on an empty folder with "
            "--join. If it has no peer, restore a backup."
        )
    else:
        cure = (
            f"It has saved the journal, without large values, in {copy}. To go on, stop the replica, move those files "
            f"into {folder}, and start it again. If you want to be rid of the data, stop it and delete that copy."
        )
    fact = f"this replica's journal in {folder} was deleted or replaced while it ran."
    return Problem("journal deleted", f"{fact} {STORES_NOTHING} {cure}", implies=[moved(folder).key])
