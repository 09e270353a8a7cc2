"""Tracks which open tasks must be rescanned after a membership change, and batches the scan.

A task's owner depends on who is in play, who can run its kind and who is leaving. View announcements arrive much more
often than these change, and scanning a hundred thousand open tasks takes a second, during which the replica hears peers
but claims nothing. So a task is skipped if a scan would find the same as before and do nothing: it is not running here,
and either it waits for its start time or the replicas are unchanged. New entries for a task trigger their own scan.

Each scan leaves its task in one of three states. A *dirty* task is part of every rescan. A *waiting* task is skipped
until its start time. A *clean* task is skipped while the replicas are unchanged, and is not stored at all.

`tests/simulation/tasks/test_rescan.py` scans the skipped tasks too and checks that nothing changes.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from actonce.mesh.membership import Membership

SCAN_MAX = 5_000
"""Tasks scanned per turn, about 40 ms. Heartbeats run between turns; nothing is claimed until all are scanned."""


class RescanTracker:
    """The results of one replica's last ownership scans."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._dirty: dict[str, None] = {}
        """Tasks for which a scan may have an effect."""
        self._waiting: dict[str, int] = {}
        """Waiting task -> its start time, in unix milliseconds."""
        self._first_ms = math.inf
        """No waiting task starts before this time."""
        self._last_ms = 0
        """The latest start time of the clean tasks. If the clock is set back before it, they need another scan."""
        self._replicas: object = None
        """What `_who` returned at the last rescan."""
        self._version = -1
        """The version of the membership at the last rescan."""
        self.remaining: list[str] = []
        """Tasks still to be scanned."""

    def mark_waiting(self, task: str, until_ms: int) -> None:
        """Record that the task may not start before `until_ms` and has a timer for it."""
        self.drop(task)
        self._waiting[task] = until_ms
        self._first_ms = min(self._first_ms, until_ms)

    def mark_clean(self, task: str, since_ms: int) -> None:
        """Record that the task may start since `since_ms` and, if it is ours, is in the ready queue."""
        self.drop(task)
        if self._version == self._membership.version:
            self._last_ms = max(self._last_ms, since_ms)
        else:
            # This scan may have seen other replicas than `_replicas`. If they change back, `dirty` would not notice.
            self._dirty[task] = None

    def mark_dirty(self, task: str) -> None:
        """Include the task in the next ownership scan."""
        self.drop(task)
        self._dirty[task] = None

    def drop(self, task: str) -> None:
        """Stop tracking the task."""
        self._dirty.pop(task, None)
        self._waiting.pop(task, None)

    def next_batch(self) -> list[str]:
        """Remove and return the tasks to scan in this turn."""
        batch = self.remaining[:SCAN_MAX]
        self.remaining = self.remaining[SCAN_MAX:]
        return batch

    def dirty(self, tasks: Collection[str], wall_ms: float) -> list[str]:
        """Begin a rescan, and return the open tasks that need a scan. The next rescan is compared with this one.

        The cost is proportional to their number, or to all tasks if the replicas changed or a start time has come.
        """
        replicas = self._who()
        self._version = self._membership.version
        is_clock_set_back = wall_ms < self._last_ms
        if replicas != self._replicas or is_clock_set_back:
            self._replicas = replicas
            self._last_ms = 0
            self._dirty = {task: None for task in tasks if task not in self._waiting}
        if wall_ms >= self._first_ms:
            due = [task for task, until_ms in self._waiting.items() if until_ms <= wall_ms]
            for task in due:
                self.mark_dirty(task)
            self._first_ms = min(self._waiting.values(), default=math.inf)
        return list(self._dirty)

    def mark_all_dirty(self, tasks: Collection[str]) -> None:
        """Include all these tasks in the next scan."""
        self._waiting.clear()
        self._dirty = dict.fromkeys(tasks)

    def _who(self) -> object:
        """A snapshot of all facts about the replicas that decide who owns a task. It is only compared for equality."""
        membership = self._membership
        in_play = membership.in_play()
        known = [
            (peer.member, peer.leaving, peer.metadata.kinds if peer.metadata is not None else None)
            for peer in membership.peers.values()
            if peer.member in in_play
        ]
        return in_play, membership.leaving, known
