"""Remembers when the tasks of each rate key have started.

The times are in an internal map in memory, so they outlast the tasks, whatever their retention, and leave RAM as memory
does. Each replica overwrites only its own value of a key, and a reader adds up all values. A value expires when its
last start has left the period.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import groupby

from msgspec import convert

from actonce.features.memory.service import Memory
from actonce.model.rate import Rate
from actonce.model.writes import Put
from actonce.tasks.claiming.rates import Starts
from actonce_crdt import MemoryWrite, pack_value, place, unpack_value

STARTS = "\x02starts"
"""The name of the map. Its members are the rate keys."""
TIMES_MAX = 100
"""A value with more times joins those that lie close together, so that a high limit does not make it large."""


class StartLog:
    """The recent starts of all rate keys, as one replica knows them."""

    def __init__(self, *, memory: Memory, name: str, wall: Callable[[], float]) -> None:
        self._memory = memory
        self._name = name
        self._wall = wall

    def recent(self, key: str, rate: Rate) -> list[Starts]:
        """The starts within the period that ends now, oldest first."""
        return self._within_period(self._memory.store.place_state(place("m", STARTS, key), partial=True).live, rate)

    def add(self, key: str, rate: Rate) -> None:
        """Record a start at this moment."""
        known = self._memory.store.place_state(place("m", STARTS, key), partial=True)
        now_ms = int(self._wall() * 1000) + 1  # rounded up
        ours = self._within_period((write for write in known.live if write.author == self._name), rate)
        starts = sorted([*ours, Starts(now_ms, 1)])
        if len(starts) > TIMES_MAX:
            starts = _coarsened(starts, step_ms=rate.period_ms // TIMES_MAX + 1)
        put = Put(
            shape="m",
            name=STARTS,
            member=key,
            value=pack_value([list(some) for some in starts]),
            seen=tuple((author, stamp) for author, stamp in known.context() if author == self._name),
            expires_ms=starts[-1].at_ms + rate.period_ms,
        )
        self._memory.write([put], "")

    def _within_period(self, writes: Iterable[MemoryWrite], rate: Rate) -> list[Starts]:
        since_ms = self._wall() * 1000 - rate.period_ms
        values = (convert(unpack_value(write.value), list[Starts]) for write in writes if write.value)
        return sorted(some for value in values for some in value if some.at_ms > since_ms)


def _coarsened(starts: list[Starts], *, step_ms: int) -> list[Starts]:
    """Count the starts of each step at the time of its last one. That can delay a task, but never start one early."""
    steps = (list(step) for _, step in groupby(starts, key=lambda some: some.at_ms // step_ms))
    return [Starts(step[-1].at_ms, sum(some.number for some in step)) for step in steps]
