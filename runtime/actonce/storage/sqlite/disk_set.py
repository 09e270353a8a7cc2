"""A set that may be larger than memory."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator

from actonce.storage.sqlite.connection import has_temp_folder


class DiskSet[Item: (int, bytes)]:
    """Kept in a temporary SQLite database, which uses a file once it outgrows its cache, if it can make one.

    The file is outside the data folder, so the items are only row numbers and digests.
    """

    def __init__(self) -> None:
        self._db = sqlite3.connect("" if has_temp_folder() else ":memory:")
        self._db.execute("CREATE TABLE items (item PRIMARY KEY) WITHOUT ROWID")

    def add(self, item: Item) -> bool:
        """Returns whether the item is new."""
        return self._db.execute("INSERT OR IGNORE INTO items VALUES (?)", (item,)).rowcount > 0

    def __iter__(self) -> Iterator[Item]:
        """In ascending order."""
        return (item for (item,) in self._db.execute("SELECT item FROM items ORDER BY item"))

    def close(self) -> None:
        """Discard the set."""
        self._db.close()
