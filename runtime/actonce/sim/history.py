"""The ordered, hashed event history of a simulation, and the ground truth about reachability."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from actonce.model.writes import Write
from actonce_crdt import Done

Value = str | int | float


@dataclass(frozen=True, slots=True)
class Event:
    """One event. `at` is virtual seconds; `pid` is the process, or 0 for the outside; `facts` depend on `what`."""

    at: float
    what: str
    pid: int
    facts: tuple[Value, ...]


Runner = tuple[str, int]
"""A process: the name of its replica and its pid."""


class History:
    """The events that checkers read. The hash covers every event: same seed, same hash."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._hash = hashlib.sha256()
        self.events: list[Event] = []
        self.sometimes: Counter[str] = Counter()
        """How often a rare branch was reached: a batch of seeds that never gets there proves nothing about it."""
        self.outcomes: dict[str, tuple[float, str, int]] = {}
        """Task -> when, by whom (name, pid) its outcome was first known, also if everybody has forgotten it since."""
        self.shared: dict[str, float] = {}
        """Task -> when a replica first read an outcome of it that another one wrote."""
        self.commits: dict[Done, Sequence[Write]] = {}
        """Each outcome that was written with memory writes, also if its process died before anybody read it."""
        self.uncorrected: set[str] = set()
        """Names in memory that were written by an operator, or kept by a failure."""

    def add(self, what: str, pid: int, *facts: Value) -> None:
        event = Event(self._now(), what, pid, facts)
        self.events.append(event)
        self._hash.update(f"{event.at:.9f} {what} {pid} {facts!r}\n".encode())

    def of(self, what: str) -> Iterator[Event]:
        """Events of one kind, in order."""
        return (event for event in self.events if event.what == what)

    @property
    def trace(self) -> str:
        """Hex SHA-256 of all events so far."""
        return self._hash.hexdigest()


@dataclass(slots=True)
class Reachability:
    """The ground truth about pauses, partitions and deaths, by process and by replica name."""

    now: Callable[[], float]
    pauses: dict[int, list[list[float]]] = field(default_factory=dict)
    cuts: dict[frozenset[str], list[list[float]]] = field(default_factory=dict)
    unlinked: dict[frozenset[int], list[list[float]]] = field(default_factory=dict)
    """Between two processes whose connection broke, until they are connected again: after a death that is never."""
    died: dict[int, float] = field(default_factory=dict)

    def pause(self, pid: int) -> None:
        _open(self.pauses.setdefault(pid, []), self.now())

    def resume(self, pid: int) -> None:
        _close(self.pauses.get(pid, []), self.now())

    def end(self, pid: int) -> None:
        self.died[pid] = self.now()

    def cut(self, one: str, other: str) -> None:
        _open(self.cuts.setdefault(frozenset((one, other)), []), self.now())

    def heal(self, one: str, other: str) -> None:
        _close(self.cuts.get(frozenset((one, other)), []), self.now())

    def link(self, one: int, other: int, *, up: bool) -> None:
        spans = self.unlinked.setdefault(frozenset((one, other)), [])
        if up:
            _close(spans, self.now())
        else:
            _open(spans, self.now())

    def longest(self, one: Runner, other: Runner, since: float, at: float, *, pauses: bool) -> float:
        """The longest time, overlapping [since, at], during which the two could not talk, in seconds up to `at`.

        Faults that touch, or nearly so, count as one: what was held by the first may still be held by the second. Only
        the time in which both lived counts: the others know that one has died, and act on it.
        """
        spans = [list(span) for span in self.cuts.get(frozenset((one[0], other[0])), [])]
        spans += [list(span) for span in self.unlinked.get(frozenset((one[1], other[1])), [])]
        if pauses:
            spans += [list(span) for pid in (one[1], other[1]) for span in self.pauses.get(pid, [])]
        merged: list[list[float]] = []
        for begin, end in sorted((begin, min(end, at)) for begin, end in spans if begin <= at):
            if merged and begin <= merged[-1][1] + TOUCH_S:
                merged[-1][1] = max(merged[-1][1], end)
            else:
                merged.append([begin, end])
        over = min(self.died.get(pid, _FOREVER) for pid in (one[1], other[1]))
        return max([0.0, *(min(end, over) - begin for begin, end in merged if end >= since)])


TOUCH_S = 0.35
"""Gaps shorter than this between two faults leave no time for a round trip of heartbeats to be sure of."""

_FOREVER = float("inf")


def _open(spans: list[list[float]], at: float) -> None:
    if not spans or spans[-1][1] != _FOREVER:
        spans.append([at, _FOREVER])


def _close(spans: list[list[float]], at: float) -> None:
    if spans and spans[-1][1] == _FOREVER:
        spans[-1][1] = at
