"""Counts open tasks, their queue age and dead letters by kind, for `/metrics`. Read-only.

Resident tasks are counted by the groups of the census (`engine/census.py`), and archived ones by the archive's totals.
Only the tasks that fit no group are looked at one by one.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import chain

from actonce.engine.census import Category, queued_since_s
from actonce.engine.engine import Engine
from actonce.facade.status import counts, outages
from actonce.facade.status.overdue import overdue
from actonce.facade.status.steps import Steps, slices
from actonce.storage.archive_rows import OPEN
from actonce.tasks.readiness import waits
from actonce_crdt import TaskState


class Phase(StrEnum):
    """Where an open task is."""

    QUEUED = "queued"
    """It may start, and no live replica has claimed it."""
    CLAIMED = "claimed"
    """It runs, or waits on its replica for a retry, a quota, a sink or its children."""
    HELD = "held"
    """It waits for a time, a signal, another task or an earlier turn."""


@dataclass(slots=True)
class Backlog:
    """The tasks of the mesh that are open or dead, as one replica knows them."""

    open: Counter[tuple[str, Phase]] = field(default_factory=Counter)
    queue_age_s: dict[str, float] = field(default_factory=dict)
    """Kind -> how long its oldest queued task has waited."""
    dead: Counter[tuple[str, str]] = field(default_factory=Counter)
    """By kind and one of `DEAD`."""
    overdue: Counter[str] = field(default_factory=Counter)
    """By `Cause`."""
    in_outage: Counter[str] = field(default_factory=Counter)
    """By kind."""


def backlog(engine: Engine) -> Steps[Backlog]:
    """Count the backlog. Each kind is given as the value of its label in the metrics.

    This is a generator, as `Steps` says: at each `yield` the engine may do other work, and `return` gives the result.
    """
    yield from engine.census.catch_up()
    ledger = engine.ledger
    wall_s = engine.world.wall()
    archived = counts.archived_tasks(ledger)
    dead = counts.dead_letters(engine)
    scan = _Scan(engine, wall_s)
    ungrouped = []
    for group, members in engine.census.groups().items():
        match group.category:
            case Category.ASLEEP | Category.HELD:
                scan.open[group.kind, Phase.HELD] += len(members)
            case Category.QUEUED:
                scan.open[group.kind, Phase.QUEUED] += len(members)
            case Category.OTHER:
                ungrouped.append(engine.census.tasks_of(group))
    for batch in slices(chain(*ungrouped), counts.TASKS_PER_STEP):
        for task in batch:
            scan.count(ledger.task(task))
        yield

    label = engine.telemetry.meters.kind_label
    found = Backlog()
    for (kind, row_state), count in archived.items():
        if row_state == OPEN:  # an open task that is not resident is dormant, and so waits for a time or an event
            found.open[label(kind), Phase.HELD] += count
    for (kind, outcome), count in dead.items():
        found.dead[label(kind), outcome] += count
    for (kind, phase), count in scan.open.items():
        found.open[label(kind), phase] += count
    for kind, since_s in scan.queued_since_s.items():
        found.queue_age_s[label(kind)] = max(wall_s - since_s, found.queue_age_s.get(label(kind), 0.0))
    for kind, tasks in outages.waiting(engine).items():
        found.in_outage[label(kind)] += len(tasks)
    for row in (yield from overdue(engine)):
        found.overdue[row["cause"]] += row["count"]
    return found


class _Scan:
    """The counts of the open resident tasks, by kind and phase."""

    def __init__(self, engine: Engine, wall_s: float) -> None:
        self._engine = engine
        self._wall_ms = wall_s * 1000
        self.open = Counter[tuple[str, Phase]]()
        self.queued_since_s = engine.census.queued_since_s()

    def count(self, state: TaskState) -> None:
        """Count a task that the census has no group for, unless it has ended meanwhile."""
        engine = self._engine
        task = state.task
        if task is None or state.done is not None:
            return
        is_held = engine.claims.sleepers.is_asleep(task.key, state) or engine.turns.blocker(task.key) is not None
        if self._has_live_claim(state):
            self.open[task.kind, Phase.CLAIMED] += 1
        elif is_held or self._is_not_due(state):
            self.open[task.kind, Phase.HELD] += 1
        else:
            since_s = queued_since_s(engine.ledger, state, self._wall_ms)
            self.open[task.kind, Phase.QUEUED] += 1
            self.queued_since_s[task.kind] = min(since_s, self.queued_since_s.get(task.kind, math.inf))

    def _has_live_claim(self, state: TaskState) -> bool:
        """Whether a live replica has claimed the task. A follower cannot tell who is live, and trusts every claim."""
        engine = self._engine
        if state.standing is None:
            return False
        return engine.follow or bool(engine.claims.holders(state) & engine.membership.in_play())

    def _is_not_due(self, state: TaskState) -> bool:
        """Whether the task waits for its next attempt in an outage, for its start time or for another task."""
        if outages.reason(self._engine, state):
            return True
        return waits(state, self._engine.ledger.task, self._wall_ms) is not None
