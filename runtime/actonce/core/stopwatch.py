"""Times the operations of a thread that works on the disk, so that the engine can see when one does not return."""

from __future__ import annotations

from collections.abc import Callable

RECENT = 15
"""The number of operations that count for `typical_s`."""
IDLE_S = 600.0
"""After so long without an operation, the earlier ones say nothing about the disk."""


class Stopwatch:
    """One thread starts and stops it, one operation at a time. Any thread may read it."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._started: float | None = None
        self.last_s = 0.0
        """The duration of the last operation that ended."""
        self._recent_s = (0.0,) * RECENT
        self._last_started = 0.0

    def start(self) -> None:
        """An operation begins."""
        self._started = self._last_started = self._now()

    def stop(self) -> None:
        """The operation has ended."""
        self.last_s = self.running_s
        self._recent_s = (*self._recent_s[1:], self.last_s)
        self._started = None

    @property
    def typical_s(self) -> float:
        """The median duration of the recent operations; 0 if there were too few."""
        return sorted(self._recent_s)[RECENT // 2] if self._now() - self._last_started < IDLE_S else 0.0

    @property
    def running_s(self) -> float:
        """The age of the operation in progress; 0 if there is none."""
        started = self._started
        return 0.0 if started is None else self._now() - started
