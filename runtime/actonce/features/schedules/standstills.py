"""Notices schedules that stand still, because one unfinished occurrence keeps the later ones from starting.

Each replica derives this from the tasks and the schedule's progress. Nothing is stored, and a restart finds it again.
"""

from __future__ import annotations

import logging
import math
import shlex
from collections.abc import Iterable, Iterator
from itertools import islice

from actonce.core.problems import Problem
from actonce.core.world import World
from actonce.model.agent import Agent
from actonce.model.schedule import NEVER, QUEUED_MAX, Schedule, occurrence_text
from actonce.storage.ledger import Ledger
from actonce_crdt import stamp_wall_s

log = logging.getLogger("actonce")

BLOCKED_MIN = 3
"""A schedule stands still once so many occurrences in a row could not start."""
STANDSTILL_S_MIN = 60
"""It is normal for a job that runs every few seconds to outlast some periods."""
LOG_EVERY_S = 3600.0
"""The shortest time between two log lines about one kind, of which every user may have a schedule."""
_OVERFLOW_CURE = 'Let the oldest one finish, or declare overlap="queue" for no limit, or overlap="skip" for no queue.'


class Standstills:
    """The schedules that stand still, as one replica knows them."""

    def __init__(self, world: World, agent: Agent, ledger: Ledger) -> None:
        self._world = world
        self._specs = agent.tasks
        self._declared = agent.schedules
        self._ledger = ledger
        self._blockers: dict[str, str] = {}
        """The name of a schedule -> the task of the occurrence that holds it up."""
        self._logged_at: dict[str, float] = {}
        self._logged_minute: dict[str, int] = {}
        """The name of a schedule -> the minute of the last occurrence that `log_overflow` has named."""

    def observe(self, schedule: Schedule, *, oldest: int, cursor: int) -> None:
        """Judge a schedule by its `oldest` unfinished occurrence. Those up to `cursor` have come due."""
        task = schedule.task(oldest)
        if schedule.overlap == "allow" or self._blockers.get(schedule.name) == task:
            return
        submission = self._ledger.task(task).task
        spec = self._specs.get(schedule.kind)
        if submission is None or (spec is not None and spec.is_endless):  # a daemon's schedule only restarts it
            return
        since = max(oldest, int(stamp_wall_s(submission.stamp)))  # a missed occurrence is submitted late
        last_blocked = next(islice(schedule.rhythm.occurrences(since), BLOCKED_MIN - 1, None), NEVER)
        if cursor < max(last_blocked, since + STANDSTILL_S_MIN):
            return
        self._blockers[schedule.name] = task
        now = self._world.now()
        if now - self._logged_at.get(schedule.kind, -math.inf) >= LOG_EVERY_S:
            self._logged_at[schedule.kind] = now
            log.warning("%s", _warning(schedule.kind, [task]))

    def is_full(self, schedule: Schedule) -> bool:
        """Whether as many occurrences wait behind an unfinished one as the schedule allows."""
        return schedule.is_bounded and self._ledger.tasks.counts()[schedule.kind] > QUEUED_MAX

    def log_overflow(self, schedule: Schedule, occurrence: int, *, oldest: int) -> None:
        """Name an occurrence that a full queue has no room for. Of several in one minute, only the first is named."""
        minute = occurrence // 60
        if self._logged_minute.get(schedule.name) != minute:
            self._logged_minute[schedule.name] = minute
            log.warning(
                "schedule %r skips its occurrence of %s, because %d others wait behind %s. %s",
                schedule.name,
                occurrence_text(occurrence),
                QUEUED_MAX,
                schedule.task(oldest),
                _OVERFLOW_CURE,
            )

    def forget(self, name: str) -> None:
        """Stop reporting a schedule, as when it was paused, replaced or deleted."""
        self._blockers.pop(name, None)

    def names(self) -> list[str]:
        """The schedules that may stand still."""
        return list(self._blockers)

    def warnings(self, blockers: dict[str, list[str]]) -> Iterator[Problem]:
        """Give a health warning for each kind that has `blockers`, and for each full queue."""
        for kind, tasks in sorted(blockers.items()):
            yield Problem(f"schedule stands still: {kind}", _warning(kind, tasks))
        for name, schedule in sorted(self._declared.items()):
            if self.is_full(schedule):
                yield Problem(
                    f"schedule full: {name}",
                    f"schedule {name!r} skips new occurrences, because {QUEUED_MAX} are queued. {_OVERFLOW_CURE}",
                )

    def blockers_of(self, names: Iterable[str]) -> Iterator[tuple[str, str]]:
        """Yield the kind and the unfinished task of each of these schedules that still stands still."""
        for name in filter(self._blockers.__contains__, names):
            task = self._blockers[name]
            state = self._ledger.task(task)
            if state.task is not None and state.done is None:
                yield state.task.kind, task
            else:
                self.forget(name)


def _warning(kind: str, tasks: list[str]) -> str:
    more = f", and so do {len(tasks) - 1:,} more" if len(tasks) > 1 else ""
    return (
        f"a schedule of kind {kind!r} stands still{more}. An unfinished occurrence has kept at least {BLOCKED_MIN} "
        f"later ones from starting. See why with `actonce explain {shlex.quote(min(tasks))}`, then cancel it, or give "
        "its wait a timeout."
    )
