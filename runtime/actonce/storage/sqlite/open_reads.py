"""Tracks this process's reads of a journal, so that no checkpoint overwrites the pages that they need.

SQLite does that with a lock on a read mark, which the process can lose (see `locks.py`). A reader in another process,
such as a backup, then moves the mark to the last commit, and after a checkpoint our read would find false damage.
So the writer puts checkpoints off while a read is behind. They could not have finished in any case.
"""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass, field


@dataclass(slots=True)
class OpenReads:
    """Shared by the writer, which counts its commits, and the reading threads, which each add and remove one entry."""

    commits: int = 0
    begun_at: dict[sqlite3.Connection, int] = field(default_factory=dict)
    """A connection that is reading -> the number of commits before it began."""

    def is_any_behind(self) -> bool:
        """Whether a read began before the last commit ended."""
        return any(commits < self.commits for commits in self.begun_at.copy().values())
