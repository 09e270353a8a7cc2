"""Keeps tasks in line for their `rate=`, for example "one page a minute for each person".

The tasks of one kind and rate key form a *line*. It has room while its recent starts and its *holders* are fewer than
the limit. A holder has a ticket or a claim, but has not started yet. `concurrency.py` issues the tickets, and takes the
first task out of a line only while that has room. So a task that waits for its rate occupies no place in a concurrency
limit, and the reverse holds too.

Lines only give the order. `features/rates/starts.py` has the last word, right before a handler starts. Every replica
derives its lines from the entries, and keeps one only while it has a task or a holder.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from actonce.core.events import Port
from actonce.core.world import World
from actonce.model.agent import TaskSpec
from actonce.model.concurrency import Groups
from actonce.model.rate import Rate
from actonce.model.run import retried_epoch
from actonce.storage.ledger import Ledger
from actonce.storage.retention import to_stamp
from actonce.tasks.readiness import STALE_MAX, Readiness, Wait
from actonce_crdt import Note, TaskState, read_note

RATES_VERSION = 8
"""The first mesh version in which a `Policy` may name a rate key."""


class Starts(NamedTuple):
    """Starts that count as made at one time, in unix milliseconds."""

    at_ms: int
    number: int


class Candidate(NamedTuple):
    """A task that needs room in its line. The first three fields are its sort key, which every replica agrees on."""

    negated_priority: int
    due_stamp: int
    task: str
    kind: str
    rate_key: str
    group: str
    """The group whose owner issues its ticket."""


@dataclass(slots=True)
class _Line:
    rate: Rate
    waiting: dict[str, Candidate] = field(default_factory=dict)
    heap: list[Candidate] = field(default_factory=list)
    """An entry is stale if `waiting` lacks it."""
    groups: Counter[str] = field(default_factory=Counter)
    """The number of waiting tasks in each group. Holds no zeros."""
    offered: dict[str, Candidate] = field(default_factory=dict)
    """The tasks that have moved on to the queue of their group, and have no ticket yet."""
    holders: dict[str, bool] = field(default_factory=dict)
    """Holder -> whether it is claimed."""


def rate_key_in(state: TaskState) -> str:
    """The id of a task's line, or ""."""
    return Groups.read(state.policy.group).rate if state.policy is not None else ""


def has_started(ledger: Ledger, task: str, state: TaskState) -> bool:
    """Whether a rate has counted the start of a task. An operator's retry makes it start again."""
    retried = retried_epoch(state, ledger.state)
    notes = (step for step in ledger.state.steps_of(task) if read_note(step)[0] is Note.STARTED)
    return any(note.base_epoch > retried for note in notes)


class RateLines:
    """The lines that have waiting tasks or holders, as one replica sees them."""

    def __init__(
        self, *, world: World, ledger: Ledger, kinds: Mapping[str, TaskSpec], wake: Callable[[], None]
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._wake = wake
        self.kinds = {kind: spec.rate for kind, spec in kinds.items() if spec.rate is not None}
        self.recent_starts: Port[Callable[[str, Rate], Sequence[Starts]]] = Port()
        """The starts of a line within its period, oldest first."""
        self._lines: dict[str, _Line] = {}
        self._line_of: dict[str, str] = {}
        self.dirty: dict[str, None] = {}
        """The lines whose first task may be able to move on."""
        self._stalled: dict[str, dict[str, str]] = {}
        """Group -> its tasks that are first in a line with room -> that line."""
        self._timers = Readiness(world, self._periods_ended)

    # Following the tasks

    def update(self, task: str, state: TaskState, *, group: str, is_due: bool, is_holder: bool) -> bool:
        """Classify an open task. Returns whether it waits for room, or else may go by its concurrency limit alone."""
        assert state.task is not None
        key = rate_key_in(state)
        rate = self.kinds.get(state.task.kind)
        if rate is None or not key or not (is_due or is_holder) or has_started(self._ledger, task, state):
            self.drop(task)
            return False
        due_stamp = max(state.task.stamp, to_stamp(state.task.not_before_ms / 1000))
        candidate = Candidate(-state.task.priority, due_stamp, task, state.task.kind, key, group)
        if not is_holder and self.candidate(task) == candidate:
            return True
        self.drop(task)
        if key not in self._lines:
            self._lines[key] = _Line(rate)
        self._line_of[task] = key
        if is_holder:
            self._lines[key].holders[task] = state.standing is not None
            self.dirty[key] = None
        else:
            self._wait(candidate)
        return not is_holder

    def drop(self, task: str) -> None:
        """Forget a task that neither waits nor is a holder."""
        key = self._line_of.pop(task, None)
        if key is None:
            return
        line = self._lines[key]
        line.holders.pop(task, None)
        line.offered.pop(task, None)
        self._stop_waiting(line, task)
        if line.waiting or line.offered or line.holders:
            self.dirty[key] = None
        else:
            del self._lines[key]
            self.dirty.pop(key, None)

    def progressed(self, keys: list[str]) -> None:
        """Handle new steps and notes, which cause no scan of their tasks. A holder's note may say that it started."""
        for step in filter(None, map(self._ledger.state.steps.get, keys)):
            if step.task in self._line_of and has_started(self._ledger, step.task, self._ledger.task(step.task)):
                self.drop(step.task)
                self._wake()

    def _periods_ended(self, keys: list[str]) -> None:
        self.dirty.update(dict.fromkeys(key for key in keys if key in self._lines))
        self._wake()

    # Moving tasks on

    def first(self, key: str) -> Candidate | None:
        """The first task of a line, if that has room. Otherwise the line is dirty again when it may have."""
        line = self._lines[key]
        if not line.waiting:
            return None
        starts = self.recent_starts.get()(key, line.rate)
        if _count(starts) + len(line.holders) >= line.rate.limit:
            if starts:
                self._timers.hold(key, Wait(until_ms=starts[0].at_ms + line.rate.period_ms))
            return None
        while line.waiting.get(line.heap[0].task) != line.heap[0]:
            heapq.heappop(line.heap)
        return line.heap[0]

    def offer(self, candidate: Candidate) -> None:
        """Move a task on to the queue of its group. It may have to wait there, while those of other groups pass it."""
        line = self._lines[candidate.rate_key]
        self._stop_waiting(line, candidate.task)
        line.offered[candidate.task] = candidate
        if len(line.groups) > (candidate.group in line.groups):
            self.dirty[candidate.rate_key] = None

    def put_back(self, task: str) -> None:
        """Let an offered task wait in its line again, at the place that it had."""
        self._wait(self._lines[self._line_of[task]].offered.pop(task))

    def _wait(self, candidate: Candidate) -> None:
        line = self._lines[candidate.rate_key]
        if len(line.heap) > 2 * len(line.waiting) + STALE_MAX:
            line.heap = sorted(line.waiting.values())
        line.waiting[candidate.task] = candidate
        line.groups[candidate.group] += 1
        heapq.heappush(line.heap, candidate)
        self.dirty[candidate.rate_key] = None

    def _stop_waiting(self, line: _Line, task: str) -> None:
        if (candidate := line.waiting.pop(task, None)) is not None:
            line.groups[candidate.group] -= 1
            if not line.groups[candidate.group]:
                del line.groups[candidate.group]
            self._unstall(candidate)

    def stall(self, first: Candidate) -> None:
        """Note that a line waits until another replica issues a ticket to its first task, or that group fills."""
        self._stalled.setdefault(first.group, {})[first.task] = first.rate_key

    def _unstall(self, candidate: Candidate) -> None:
        stalled = self._stalled.get(candidate.group)
        if stalled is not None:
            stalled.pop(candidate.task, None)
            if not stalled:
                del self._stalled[candidate.group]

    def group_filled(self, group: str) -> None:
        """Let the lines go on whose first task now waits for this group's limit."""
        self.dirty.update(dict.fromkeys(self._stalled.pop(group, {}).values()))

    def owners_changed(self) -> None:
        """Let all stalled lines go on, since any group may have become ours."""
        for group in list(self._stalled):
            self.group_filled(group)

    # Reading

    def candidate(self, task: str) -> Candidate | None:
        """A task that needs room, whether it is in its line or in the queue of its group."""
        line = self._lines.get(self._line_of.get(task, ""))
        return line.waiting.get(task) or line.offered.get(task) if line is not None else None

    def is_waiting(self, task: str) -> bool:
        """Whether a task is in its line."""
        return task in self._line_of and task in self._lines[self._line_of[task]].waiting

    def full_until_ms(self, task: str) -> int:
        """The earliest time at which the line of a task can have room for it. 0 if it has, or the task needs none."""
        candidate = self.candidate(task)
        if candidate is None:
            return 0
        line = self._lines[candidate.rate_key]
        return self.room_at_ms(candidate.rate_key, line.rate, holders=len(line.holders))

    def room_at_ms(self, key: str, rate: Rate, *, holders: int) -> int:
        """When a line will have room if this many holders start now. 0 if it has room beside them."""
        starts = [*self.recent_starts.get()(key, rate), Starts(int(self._world.wall() * 1000), holders)]
        counted = _count(starts)
        at_ms = 0
        for oldest in starts:
            if counted < rate.limit:
                break
            counted -= oldest.number
            at_ms = oldest.at_ms + rate.period_ms
        return at_ms

    def rivals(self, key: str, task: str) -> int:
        """How many other tasks of a line are claimed and not known to have started."""
        holders = self._lines[key].holders if key in self._lines else {}
        return sum(is_claimed for holder, is_claimed in holders.items() if holder != task)


def _count(starts: Sequence[Starts]) -> int:
    return sum(some.number for some in starts)
