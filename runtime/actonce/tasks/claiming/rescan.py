"""Tracks which open tasks must be rescanned after a membership change, and in which order.

A task's owner depends on who is in play, who can run its kind and who is leaving. View announcements arrive much more
often than these change, and scanning a hundred thousand open tasks takes seconds. So a task is skipped if a scan would
find the same as before and do nothing: it is not running here, and either it waits for its start time or the replicas
are unchanged. New entries for a task trigger their own scan.

Each scan leaves its task in one of three states. A *dirty* task is part of every rescan. A *waiting* task is skipped
until its start time. A *clean* task is skipped while the replicas are unchanged, and is not stored at all.

A rescan goes in slices. The *urgent* tasks come first, and nothing is claimed until they are scanned. They are those
that someone has taken, since they decide which other tasks may start: they fill concurrency limits, head conversations,
and may have killed a process. The scan of any other task decides only about that task, so claiming goes on beside it.

`tests/simulation/tasks/test_rescan.py` scans the skipped tasks too and checks that nothing changes.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice

from actonce.core.slices import SLICE_ITEMS
from actonce.mesh.condition import Condition
from actonce.mesh.membership import Membership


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
        self.remaining: dict[str, object] = {}
        """Tasks still to be scanned. None of them may be claimed before its scan."""
        self.urgent: dict[str, object] = {}
        """Those of them that must be scanned before any task is claimed."""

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

    def begin(self, tasks: Mapping[str, object], taken: Iterable[str], wall_ms: float) -> None:
        """Begin a rescan. What is left of an earlier one stays in front, so that new views cannot starve any task."""
        self.remaining.update(self.dirty(tasks, wall_ms))
        self.hurry({task: None for task in taken if task in self.remaining and task not in self._waiting})

    def hurry(self, tasks: Mapping[str, object]) -> None:
        """Have these tasks scanned before any task is claimed."""
        self.remaining.update(tasks)
        self.urgent.update(tasks)

    def needs_scan(self, task: str) -> bool:
        """Whether a remaining task must be scanned. To sort out the waiting ones in `begin` would take too long."""
        return task in self.urgent or task not in self._waiting

    def upcoming(self) -> Iterator[str]:
        """The tasks that the next slice may scan, in order. The caller reports each with `scanned`."""
        first = islice(chain(self.urgent, self.remaining), 2 * SLICE_ITEMS)  # an urgent task is in both
        return iter(dict.fromkeys(first))

    def scanned(self, task: str) -> None:
        """The task needs no further scan in this rescan."""
        self.remaining.pop(task, None)
        self.urgent.pop(task, None)

    def dirty(self, tasks: Mapping[str, object], wall_ms: float) -> Mapping[str, object]:
        """Return the open tasks that may need a scan, as a live view. The next rescan is compared with this one."""
        if wall_ms >= self._first_ms:
            due = [task for task, until_ms in self._waiting.items() if until_ms <= wall_ms]
            for task in due:
                self.mark_dirty(task)
            self._first_ms = min(self._waiting.values(), default=math.inf)
        replicas = self._who()
        self._version = self._membership.version
        is_clock_set_back = wall_ms < self._last_ms
        if replicas != self._replicas or is_clock_set_back:
            self._replicas = replicas
            self._last_ms = 0
            return tasks
        return self._dirty

    def _who(self) -> object:
        """A snapshot of all facts about the replicas that decide who owns a task. It is only compared for equality."""
        membership = self._membership
        in_play = membership.in_play()
        known = [
            (peer.member, peer.leaving, peer.metadata.kinds if peer.metadata is not None else None)
            for peer in membership.peers.values()
            if peer.member in in_play
        ]
        blocked = {member for member in in_play if Condition.LOOP_BLOCKED in membership.condition_of(member)}
        return in_play, membership.leaving, known, blocked
