"""Deadlines on the wall clock. They are polled, since a timer would miss a clock that is set or a host that sleeps."""

from __future__ import annotations

import heapq
from collections.abc import Hashable
from itertools import count

STALE_MAX = 1_000
"""Stale heap entries tolerated, beyond one for each live entry."""
DUE_MAX = 1_000
"""Alarms that one call returns, so that no turn takes long when many fall due together."""


class Alarms[Key: Hashable]:
    """At most one deadline for each key. Polling costs nothing while none is due."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Key]] = []
        """Deadline, serial number and key. An entry is stale, and is skipped, if its alarm was moved or removed."""
        self._deadlines: dict[Key, int] = {}
        self._numbers = count()
        """Serial numbers break ties in the heap, so that keys are never compared."""

    def put(self, key: Key, at_ms: int) -> None:
        """Set or move the alarm of `key`."""
        if self._deadlines.get(key) == at_ms:
            return
        if len(self._heap) > 2 * len(self._deadlines) + STALE_MAX:
            self._heap = [(live_ms, next(self._numbers), live_key) for live_key, live_ms in self._deadlines.items()]
            heapq.heapify(self._heap)
        self._deadlines[key] = at_ms
        heapq.heappush(self._heap, (at_ms, next(self._numbers), key))

    def discard(self, key: Key) -> None:
        """Remove the alarm of `key`, if it has one."""
        self._deadlines.pop(key, None)
        if not self._deadlines:
            self._heap.clear()  # a stale key may hold a whole run in RAM

    def pop_due(self, wall_ms: float, keys_max: int = DUE_MAX) -> list[Key]:
        """Remove and return the keys whose time has come, earliest first."""
        due: list[Key] = []
        while self._heap and self._heap[0][0] <= wall_ms and len(due) < keys_max:
            at_ms, _, key = heapq.heappop(self._heap)
            if self._deadlines.get(key) == at_ms:
                del self._deadlines[key]
                due.append(key)
        return due
