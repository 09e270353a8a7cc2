"""Keeps SQLite's locks on an open journal, even if other code in this process reads the journal's files.

SQLite takes POSIX locks, and a process loses those when it closes *any* descriptor of the file, as a search or a copy
of the folder does. The next program to open the journal then takes itself for the only user. It truncates the log's
index (`-shm`), which we have mapped, and it may delete the log, to which we go on writing.

On Linux we lock the same bytes through open file descriptions, which no other descriptor can release. Elsewhere
`verify` takes the locks again around each commit, and fails if another program has used the gap.

`open_reads.py` stands in for the locks of our readers. Not covered: the lock within a commit, which only keeps out
programs that write to the journal or checkpoint it.

The byte ranges are part of the file format: https://www.sqlite.org/walformat.html
"""

from __future__ import annotations

import os
import sqlite3
import struct
import sys
from contextlib import suppress
from pathlib import Path

with suppress(ImportError):  # Windows has none, and opens no journal
    import fcntl

DATABASE_IN_USE = range(0x4000_0002, 0x4000_0200)
INDEX_IN_USE = range(128, 129)
"""Each connection holds a shared lock on these bytes of the two files."""
SENTINEL_OFFSET = 120
"""A byte of the index that SQLite neither reads nor writes. Only a truncation clears it."""
SENTINEL = b"\x01"

F_OFD_SETLK = 37
"""Linux's number. A Python that was built with old headers lacks the name."""
FLOCK = struct.Struct("hhqqi0q")  # Linux's: type, whence, start, length, pid

lock_descriptors = set[int]()
"""The descriptors that hold a lock on a journal or its folder."""


def close_lock(descriptor: int) -> None:
    """Close one of the `lock_descriptors`."""
    if descriptor in lock_descriptors:
        lock_descriptors.remove(descriptor)
        os.close(descriptor)


def _close_inherited_locks() -> None:
    """Close the locks in a forked child, such as a pool worker, or it would hold them after its parent dies."""
    while lock_descriptors:  # once: a child of the child may have something else under that number
        os.close(lock_descriptors.pop())


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_close_inherited_locks)


class LocksLost(sqlite3.Error):
    """Another program has reset or deleted the log's files while this process had no locks on them."""


class JournalLocks:
    """Tells other programs that a journal is in use. A connection must have read the journal, and still be open."""

    def __init__(self, path: Path) -> None:
        self.database = os.open(path, os.O_RDWR)
        try:
            self._index = os.open(f"{path.resolve()}-shm", os.O_RDWR)
        except OSError:
            os.close(self.database)
            raise
        self._ranges = {self.database: DATABASE_IN_USE, self._index: INDEX_IN_USE}
        lock_descriptors.update(self._ranges)
        self.can_be_lost = not self._lock_descriptions(fcntl.F_RDLCK)
        """Whether commits need `verify`."""
        if self.can_be_lost:
            os.pwrite(self._index, SENTINEL, SENTINEL_OFFSET)

    def verify(self) -> None:
        """Take SQLite's locks again. Raise `LocksLost` if that comes too late."""
        try:
            self._lock_process()
        except BlockingIOError, PermissionError:
            raise LocksLost from None
        if not os.fstat(self._index).st_nlink or os.pread(self._index, 1, SENTINEL_OFFSET) != SENTINEL:
            raise LocksLost

    def hand_back(self) -> None:
        """Leave only SQLite's own locks, so that its last connection can remove the log as it closes."""
        with suppress(OSError):
            self._lock_process()
        self._lock_descriptions(fcntl.F_UNLCK)

    def close(self) -> None:
        """Close the descriptors. Close the connection first, since this drops its locks too."""
        while self._ranges:
            close_lock(self._ranges.popitem()[0])

    def _lock_process(self) -> None:
        for descriptor, span in self._ranges.items():
            fcntl.lockf(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB, len(span), span.start)

    def _lock_descriptions(self, mode: int) -> bool:
        """Set the locks of the open file descriptions. Returns whether this system has such locks."""
        if sys.platform == "linux":
            with suppress(OSError):
                for descriptor, span in self._ranges.items():
                    fcntl.fcntl(descriptor, F_OFD_SETLK, FLOCK.pack(mode, os.SEEK_SET, span.start, len(span), 0))
                return True
        return False
