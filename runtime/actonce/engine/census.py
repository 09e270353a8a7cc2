"""Keeps the tasks in RAM sorted into groups, so that a status report need not examine each task of a backlog.

With 100,000 queued tasks of one kind, a report that examined each would stall the engine. But such tasks all count
alike. So each resident task (one that is in RAM) belongs to one `Group`, and a report needs only the group's size.
Two reads still grow with the backlog, though each is one call of a builtin over a dict: `resident` copies one for
listings, and `queued_since_s` takes a minimum for the metrics.

A task is classified again only after its entries, its sleep or its place in a conversation have changed, its start time
has come, or it has become overdue. A change merely marks the task as *dirty*. Ticks classify dirty tasks in batches,
and a read first classifies all that are left. Nothing here writes an entry or starts a task.
"""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections.abc import Callable, Iterator, Mapping
from enum import IntEnum, auto
from functools import lru_cache

from msgspec import Struct
from msgspec.structs import replace

from actonce.core.archive import Position
from actonce.features.telemetry.service import due_since_s
from actonce.model.outages import outage_of
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.alarms import Alarms
from actonce.tasks.claiming.concurrency import group_in
from actonce.tasks.claiming.sleepers import Sleepers
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import TaskState, stamp_wall_s

TASKS_PER_TICK = 500
"""Changed tasks that one tick classifies. The rest wait for later ticks, or for a read."""
TASKS_PER_STEP = 16
"""The same for one step of `catch_up`."""
OVERDUE_S = 10.0
"""A due task that has not started for this long is reported, with the cause."""


class Category(IntEnum):
    """What the tasks of a group have in common. Groups are hashed often, which a plain `Enum` does in Python code."""

    ENDED = auto()
    ASLEEP = auto()
    HELD = auto()
    """Unclaimed, and waiting for their start time or for an earlier turn."""
    QUEUED = auto()
    """Unclaimed, and free to start unless a control command holds them back."""
    OTHER = auto()
    """Claimed, cancelled, incomplete or dependent on other tasks. Reports examine each of these."""


class Group(Struct, frozen=True, gc=False):
    """Tasks that every report counts alike.

    Unlike a named tuple, it lets the garbage collector skip the pair in `Census._places` that each task has.
    """

    category: Category
    kind: str
    """Empty if the submission is missing."""
    ok: bool = False
    how: str = ""
    """With `ok`, the fields of `Done` that say how ended tasks have ended. It is "" if their handler decided that."""
    sources: frozenset[str] = frozenset()
    """The types of the waits of sleepers, such as "signal"."""
    is_overdue: bool = False
    is_limited: bool = False
    """Whether an overdue task has a concurrency limit, and has not been given the `Ticket` that lets it start."""
    is_blocked: bool = False
    """Whether an overdue task must not run here: see `Ledger.is_blocked`.

    This and `is_limited` set apart the tasks that probably wait for another cause than the rest of their kind.
    """


class Census:
    """The groups of one replica's resident tasks."""

    def __init__(self, *, ledger: Ledger, sleepers: Sleepers, turns: TurnQueues, wall: Callable[[], float]) -> None:
        self._ledger = ledger
        self._sleepers = sleepers
        self._turns = turns
        self._wall = wall
        self.began_s = wall()
        """The unix time since which this process has watched its tasks."""
        self._dirty: set[str] = set()
        self.mark_dirty: Callable[[str], None] = self._dirty.add
        """Note that a task may belong to another group."""
        self._members: dict[Group, list[Position]] = {}
        """Group -> the positions of its tasks, sorted. A position is the stamp of the submission and the task id."""
        self._places: dict[str, tuple[Group, Position]] = {}
        """The reverse of `_members`: task -> its group and position."""
        self._queued_since_s: dict[str, dict[str, float]] = {}
        """Kind -> queued task -> since when it has waited."""
        self._outages: dict[str, tuple[str, int]] = {}
        self._alarms = Alarms[str]()
        """When to classify a task again, because its start time comes or it becomes overdue."""
        self._latest_start_ms = 0
        """The latest start time of a task that was classified as queued. It shows whether the clock was set back."""

    def groups(self) -> Mapping[Group, list[Position]]:
        """The tasks of each group as (stamp of the submission, id), sorted: a live view."""
        self._refresh()
        return self._members

    def tasks_of(self, group: Group) -> Iterator[str]:
        """The tasks that the group had at the last read, from a copy."""
        return (task for _, task in self._members[group].copy())

    def resident(self) -> Mapping[str, object]:
        """A copy that has every resident task as a key."""
        self._refresh()
        return self._places.copy()

    def queued_since_s(self) -> dict[str, float]:
        """Kind -> the unix time since which its oldest queued task has waited."""
        self._refresh()
        return {kind: min(times_s.values()) for kind, times_s in self._queued_since_s.items() if times_s}

    def outages(self) -> Mapping[str, tuple[str, int]]:
        """Task in an outage -> its kind, and the unix milliseconds of its next attempt: a live view."""
        self._refresh()
        return self._outages

    def tick(self) -> None:
        """Classify some of the tasks that have changed."""
        self._refresh(TASKS_PER_TICK)

    def catch_up(self) -> Iterator[None]:
        """Classify the changed tasks in steps. A read that skips this does all of that work in one turn."""
        while due := self._alarms.pop_due(self._wall() * 1000):
            self._dirty.update(due)
            yield
        for _ in range(len(self._dirty) // TASKS_PER_STEP):
            self._refresh(TASKS_PER_STEP)
            yield

    def _refresh(self, limit: int | None = None) -> None:
        """Classify the dirty tasks, or at most `limit` of them, and move them to their new groups."""
        wall_ms = self._wall() * 1000
        while limit is None or len(self._dirty) < limit:
            due = self._alarms.pop_due(wall_ms)
            if not due:
                break
            self._dirty.update(due)
        if wall_ms < self._latest_start_ms:  # the clock was set back, so queued tasks may not be due any more
            self._latest_start_ms = 0
            self._dirty.update(*self._queued_since_s.values())
        if not self._dirty:
            return
        tasks = self._ledger.tasks.resident
        arrivals: dict[Group, list[Position]] = {}
        departures: dict[Group, list[Position]] = {}
        count = len(self._dirty) if limit is None else min(limit, len(self._dirty))
        for _ in range(count):
            task = self._dirty.pop()
            # `before` and `after` are the task's group and position. None means that it was not, or is not, resident.
            before = self._places.get(task)
            if before is not None:
                old_group, old_position = before
                if old_group.category is Category.QUEUED:  # `_place` enters it again if it is still queued
                    del self._queued_since_s[old_group.kind][task]
            after = self._place(task, tasks.get(task), wall_ms)
            if after == before:
                continue
            if before is not None:
                departures.setdefault(old_group, []).append(old_position)
            if after is None:
                del self._places[task]
            else:
                self._places[task] = after
                new_group, new_position = after
                arrivals.setdefault(new_group, []).append(new_position)
        self._move(departures=departures, arrivals=arrivals)

    def _move(self, *, departures: Mapping[Group, list[Position]], arrivals: Mapping[Group, list[Position]]) -> None:
        """Apply a batch of moves. Removing from the back and inserting in order keeps the shifts in a list short."""
        for group, positions in departures.items():
            members = self._members[group]
            for position in sorted(positions, reverse=True):
                del members[bisect_left(members, position)]
            if not members:
                del self._members[group]
        for group, positions in arrivals.items():
            members = self._members.setdefault(group, [])
            for position in sorted(positions):
                insort(members, position)

    def _place(self, task: str, state: TaskState | None, wall_ms: float) -> tuple[Group, Position] | None:
        """The group and position of a task, or None if it is not resident. It also renews its alarm and its outage."""
        self._alarms.discard(task)
        self._outages.pop(task, None)
        if state is None:
            return None
        group = self._classify(task, state, wall_ms)
        if state.tries is not None and outage_of(state) is not None:
            self._outages[task] = group.kind, state.tries.retry_at_ms
        return _shared(group), (state.task.stamp if state.task is not None else 0, task)

    def _classify(self, task: str, state: TaskState, wall_ms: float) -> Group:
        """The group of a task. It also sets the task's alarm, and notes since when a queued task has waited."""
        submission = state.task
        kind = submission.kind if submission is not None else ""
        if state.done is not None:
            return Group(Category.ENDED, kind, ok=state.done.ok, how=state.done.how)
        if submission is None or state.cancel is not None:
            return Group(Category.OTHER, kind)
        waiting = state.current_wait
        if waiting is not None and task in self._sleepers.asleep:
            return Group(Category.ASLEEP, kind, sources=frozenset(condition.source for condition in waiting.waits))
        waits_in_handler = waiting is not None and not waiting.unloaded
        if state.standing is not None or submission.after or waits_in_handler:
            return Group(Category.OTHER, kind)
        if submission.not_before_ms > wall_ms:
            self._alarms.put(task, submission.not_before_ms)
            return Group(Category.HELD, kind)
        since_s = queued_since_s(self._ledger, state, wall_ms)
        if self._turns.blocker(task) is not None:
            return self._aged(Group(Category.HELD, kind), task, state, since_s, wall_ms)
        self._latest_start_ms = max(self._latest_start_ms, submission.not_before_ms)
        self._queued_since_s.setdefault(kind, {})[task] = since_s
        return self._aged(Group(Category.QUEUED, kind), task, state, since_s, wall_ms)

    def _aged(self, group: Group, task: str, state: TaskState, since_s: float, wall_ms: float) -> Group:
        """The group of a task that has been due since `since_s`: `group` itself, or its overdue variant."""
        overdue_ms = math.ceil((since_s + OVERDUE_S) * 1000)
        if overdue_ms > wall_ms:
            self._alarms.put(task, overdue_ms)
            return group
        is_limited = bool(group_in(state)) and state.ticket is None  # that is a concurrency group, not a `Group`
        return replace(group, is_overdue=True, is_limited=is_limited, is_blocked=self._ledger.is_blocked(task))


def queued_since_s(ledger: Ledger, state: TaskState, wall_ms: float) -> float:
    """The unix time since which a task has been due.

    For a task that has run before, it is the latest of its last claim and all that may have ended its wait.
    """
    assert state.task is not None
    times_s = [stamp_wall_s(entry.stamp) for entry in (state.claim, state.tries, state.waiting) if entry is not None]
    if state.tries is not None and outage_of(state) is not None:
        times_s.append(min(state.tries.retry_at_ms, wall_ms) / 1000)
    if state.suspended is not None:
        times_s += [wait.until_ms / 1000 for wait in state.suspended.waits if wait.until_ms <= wall_ms]
        times_s += [stamp_wall_s(signal.stamp) for signal in ledger.state.signals_of(state.task.key)]
    return max([due_since_s(ledger, state), *times_s])


@lru_cache(maxsize=1024)
def _shared(group: Group) -> Group:
    """Intern a group, so that all of its tasks refer to one object."""
    return group
