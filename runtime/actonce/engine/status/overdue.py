"""The due tasks that have not started for `OVERDUE_S`, by kind and cause. Read-only.

Time alone makes a task overdue, so one that nothing explains is still listed. Causes are found in a sample of each
set of similar tasks, which keeps the cost the same with any backlog.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from itertools import chain, islice

from actonce.core.ownership import Member
from actonce.engine.census import OVERDUE_S, Category, queued_since_s
from actonce.engine.engine import Engine
from actonce.engine.status import counts, elections, wait_reasons
from actonce.engine.status.previews import turn_preview
from actonce.engine.status.results import OverdueRow
from actonce.engine.status.steps import Steps, slices
from actonce.engine.status.wait_reasons import Cause, Reason
from actonce.features.telemetry.service import due_since_s
from actonce.model.sources import POLLER
from actonce.tasks.readiness import waits
from actonce_crdt import TaskState

SAMPLES = 32
"""In a larger set, each sampled task stands for its neighbours."""
DORMANT_MAX = 1_000
"""Dormant tasks of one kind that are counted."""
BEHIND_OTHERS = (Cause.CONCURRENCY, Cause.EARLIER_TURN, Cause.DEPENDENCY)


def overdue(engine: Engine) -> Steps[list[OverdueRow]]:
    """The longest wait first. A follower lists none, since it does not know who is live."""
    if engine.follow:
        return []
    yield from engine.census.catch_up()
    survey = _Survey(engine)
    samples: list[tuple[str, int]] = []
    others = []
    for group, members in engine.census.groups().items():
        if group.is_overdue:
            samples += [(members[index][1], count) for index, count in _sample(members)]
        elif group.category is Category.OTHER:
            others.append(engine.census.tasks_of(group))
    similar: dict[Hashable, list[str]] = {}
    for some in slices(chain(*others), counts.TASKS_PER_STEP):
        for state in map(engine.ledger.task, some):
            if state.task is not None and survey.overdue_s(state):
                similar.setdefault(survey.traits(state), []).append(state.task.key)
        yield
    for tasks in similar.values():
        samples += [(tasks[index], count) for index, count in _sample(tasks)]
    for task, count in samples:
        survey.examine(task, count)
        yield
    for kind in engine.ledger.dormant.kinds():
        yield from survey.count_dormant(kind)
    for row in survey.rows.values():
        if row["cause"] in BEHIND_OTHERS and (cycle := engine.deadlocks.ahead_of(row["task"])):
            row["reason"] = f"it waits for a deadlock: {cycle}. Cancel one of these tasks."
        preview = turn_preview(engine.ledger, engine.ledger.task(row["task"]))
        row["conversation"], row["message"] = preview["conversation"], preview["message"]
        yield
    return sorted(survey.rows.values(), key=lambda row: -row["waited_s"])


def _sample(tasks: Sequence[object]) -> list[tuple[int, int]]:
    """Evenly spaced indexes from the first on, each with the number of tasks that it stands for."""
    stride = math.ceil(len(tasks) / SAMPLES)
    return [(index, min(stride, len(tasks) - index)) for index in range(0, len(tasks), stride)]


def _reachable_others(engine: Engine) -> frozenset[Member]:
    """The replicas that report on their own claims. Until this one has caught up, its view is that of its last run."""
    membership = engine.membership
    if membership.settled is None:
        return frozenset(peer.member for peer in membership.peers.values() if peer.linked)
    return membership.view.members - {engine.me}


class _Survey:
    """One report in the making."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._wall_s = engine.world.wall()
        self._now = engine.world.now()
        self._lacking_values = {load.task for load in engine.blobs.loads if load.is_stuck}
        self._others = _reachable_others(engine)
        self.rows: dict[tuple[str, Cause], OverdueRow] = {}

    def overdue_s(self, state: TaskState) -> float:
        """How long a task has waited to start; 0 unless it is overdue."""
        waited_s = self._waited_s(state)
        return waited_s if waited_s >= OVERDUE_S else 0.0

    def _waited_s(self, state: TaskState) -> float:
        engine = self._engine
        task = state.task
        if task is None or state.done is not None or engine.claims.sleepers.is_asleep(task.key, state):
            return 0.0
        run = engine.executor.committing.get(task.key) or engine.executor.running.get(task.key)
        if run is not None and not run.revoked:
            has_begun = run.has_begun and task.key not in self._lacking_values
            return self._now - (run.awaits_worker_since if has_begun else run.claimed_at)
        claim = state.standing
        if engine.claims.holders(state) & self._others and not elections.undecided(engine, state):
            return 0.0  # only that replica knows whether it runs
        if claim is not None and claim.holder:  # a task that is handed to and fro gets a new claim each time
            since_s = due_since_s(engine.ledger, state)
        else:
            since_s = queued_since_s(engine.ledger, state, self._wall_s * 1000)
        if state.tries is not None:
            since_s = max(since_s, state.tries.retry_at_ms / 1000)
        if claim is None:
            return self._wall_s - since_s
        since_s = max(since_s, engine.census.began_s)  # it may have run until this process started
        return min(self._wall_s - since_s, self._absent_s(Member(*claim.claimant)))

    def _absent_s(self, claimant: Member) -> float:
        """How long ago it may still have run its tasks, if that is known."""
        membership = self._engine.membership
        peer = membership.peers.get(claimant.name)
        if peer is None or claimant in membership.view.members:
            return math.inf
        return self._now - (peer.contact if claimant in membership.view.lingering else peer.gone_at)

    def traits(self, state: TaskState) -> Hashable:
        """Overdue tasks that differ in these are sampled apart, so that many of one sort do not hide another."""
        engine = self._engine
        assert state.task is not None
        return (
            state.task.kind,
            state.standing.claimant if state.standing is not None else None,
            waits(state, engine.ledger.task, self._wall_s * 1000) is None,
            engine.turns.blocker(state.task.key) is None,
            engine.ledger.is_blocked(state.task.key),
        )

    def examine(self, task: str, count: int) -> None:
        """Count so many tasks under the cause of this one, unless it has started meanwhile."""
        state = self._engine.ledger.task(task)
        if state.task is not None and (waited_s := self.overdue_s(state)):
            self._add(state.task.kind, wait_reasons.of_overdue(self._engine, state), task, waited_s, count)

    def count_dormant(self, kind: str) -> Steps[None]:
        """Count the overdue tasks that are still only on disk."""
        due = self._engine.dormancy.due_before(kind, (self._wall_s - OVERDUE_S) * 1000)
        for some in slices(islice(due, DORMANT_MAX)):
            reason = wait_reasons.of_dormant(self._engine, kind)
            self._add(kind, reason, some[0].task, self._wall_s - some[0].due_ms / 1000, len(some))
            yield

    def _add(self, kind: str, reason: Reason, task: str, waited_s: float, count: int) -> None:
        if reason.cause is Cause.NO_HANDLER and kind.startswith(POLLER):  # its source was removed from the agent
            return
        label = self._engine.telemetry.meters.kind_label(kind)
        row = OverdueRow(
            kind=label,
            cause=reason.cause.value,
            count=count,
            task=task,
            waited_s=round(waited_s, 3),
            reason=reason.text,
            conversation=None,
            message=None,
        )
        if (known := self.rows.get((label, reason.cause))) is not None:
            row = max(known, row, key=lambda one: one["waited_s"])
            row["count"] = known["count"] + count
        self.rows[label, reason.cause] = row
