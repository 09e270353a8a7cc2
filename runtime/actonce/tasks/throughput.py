"""The recent history of the mesh's outcomes and of its backlog, as one replica saw them. It is kept in RAM only."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from actonce.storage.ledger import Ledger
from actonce_crdt import stamp_wall_s

INTERVAL_S = 2
INTERVALS = 150


@dataclass(slots=True)
class Interval:
    """What happened in `INTERVAL_S` seconds."""

    succeeded: int = 0
    failed: int = 0
    unfinished: int | None = None
    """The last sample of the backlog; None if the replica did not run."""


class Throughput:
    """Counts each outcome in the interval of its stamp, so outcomes that a partition held back land where they belong.

    An author's entries arrive in the order of their stamps. So an outcome is new exactly if its stamp is above those
    of its author's earlier ones, and no task id has to be remembered.
    """

    def __init__(self, *, ledger: Ledger, unfinished: Callable[[], int], wall: Callable[[], float]) -> None:
        self._ledger = ledger
        self._unfinished = unfinished
        self._wall = wall
        self._intervals: dict[int, Interval] = {}
        """The intervals by their number, which is their unix time divided by `INTERVAL_S`."""
        self._newest: dict[str, int] = {}
        """Author -> the stamp of its latest outcome that we have seen."""
        self._current = self._number(wall())

    def changed(self, keys: Iterable[str]) -> None:
        """Count the new outcomes among the keys of one change."""
        tasks = self._ledger.tasks.resident
        # Collect them before `_newest` is raised, since the keys need not be in the order of their stamps.
        outcomes = []
        for key in dict.fromkeys(keys):
            state = tasks.get(key)
            done = state.done if state is not None else None
            if done is not None and done.stamp > self._newest.get(done.author, 0):
                outcomes.append(done)
        for done in outcomes:
            self._newest[done.author] = max(done.stamp, self._newest.get(done.author, 0))
            # Its author's clock may be ahead. Count it no later than in the next interval, the last that `tick` keeps.
            number = min(self._number(stamp_wall_s(done.stamp)), self._current + 1)
            if number <= self._current - INTERVALS:
                continue
            # Only tasks that their handler ended, or that were set aside, count. The others did not run to an end:
            # they were cancelled, dropped, skipped or late.
            if done.how in ("", "aside"):
                interval = self._interval(number)
                interval.succeeded += done.ok
                interval.failed += not done.ok

    def tick(self) -> None:
        """Sample the backlog, and forget what has left the window."""
        current = self._number(self._wall())
        if current != self._current:
            self._current = current
            window = range(current - INTERVALS, current + 2)  # up to `current + 1`, which `changed` may have filled
            self._intervals = {number: interval for number, interval in self._intervals.items() if number in window}
        self._interval(current).unfinished = self._unfinished()

    def history(self) -> tuple[int, list[Interval]]:
        """Return the unix time at which the last complete interval ended, and the last `INTERVALS`, oldest first."""
        numbers = range(self._current - INTERVALS, self._current)
        return self._current * INTERVAL_S, [self._intervals.get(number) or Interval() for number in numbers]

    def _interval(self, number: int) -> Interval:
        if number not in self._intervals:
            self._intervals[number] = Interval()
        return self._intervals[number]

    @staticmethod
    def _number(unix_s: float) -> int:
        return int(unix_s // INTERVAL_S)
