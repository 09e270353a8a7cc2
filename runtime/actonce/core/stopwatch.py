"""Times the operations of a thread that works on the disk, so that the engine can see when one does not return."""

from __future__ import annotations

from collections.abc import Callable


class Stopwatch:
    """One thread starts and stops it, one operation at a time. Any thread may read it."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._started: float | None = None
        self.last_s = 0.0
        """The duration of the last operation that ended."""

    def start(self) -> None:
        """An operation begins."""
        self._started = self._now()

    def stop(self) -> None:
        """The operation has ended."""
        self.last_s = self.running_s
        self._started = None

    @property
    def running_s(self) -> float:
        """The age of the operation in progress; 0 if there is none."""
        started = self._started
        return 0.0 if started is None else self._now() - started
