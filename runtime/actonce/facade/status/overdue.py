"""Finds the tasks that are due but have not started for `OVERDUE_S`, and counts them by kind and cause. Read-only.

Time alone makes a task *overdue*, so one that nothing explains is still listed. `wait_reasons.py` finds the cause of
one task. To keep the cost the same with any backlog, it is asked only about a sample of each set of similar tasks. Of
3,200 similar tasks, for example, every hundredth is examined, and its cause is counted a hundred times.

The tasks come from three places: the overdue groups of the census (`engine/census.py`), the resident tasks that fit
none of its groups, and the dormant tasks, which are only on disk.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from itertools import chain, islice
from typing import NamedTuple

from actonce.core.ownership import Member
from actonce.engine.census import OVERDUE_S, Category, queued_since_s
from actonce.engine.engine import Engine
from actonce.facade.status import counts, elections, wait_reasons
from actonce.facade.status.previews import turn_preview
from actonce.facade.status.results import OverdueRow
from actonce.facade.status.steps import Steps, slices
from actonce.facade.status.wait_reasons import Cause, Reason
from actonce.features.telemetry.service import due_since_s
from actonce.model.sources import POLLER
from actonce.tasks.readiness import waits
from actonce_crdt import TaskState

SAMPLES = 32
"""At most this many tasks of a set are examined. In a larger set, each of them stands for its neighbours."""
DORMANT_MAX = 1_000
"""At most this many dormant tasks of one kind are counted."""
BEHIND_OTHERS = (Cause.CONCURRENCY, Cause.EARLIER_TURN, Cause.DEPENDENCY)
"""The causes for which a task waits for other tasks, which may be deadlocked."""


class _Sample(NamedTuple):
    """A task to examine, and the number of similar tasks that are counted under its cause."""

    task: str
    stands_for: int


def overdue(engine: Engine) -> Steps[list[OverdueRow]]:
    """Return a row for each kind and cause, the longest wait first.

    A follower lists none, since it does not know which replicas are live.
    """
    if engine.follow:
        return []
    yield from engine.census.catch_up()
    survey = _Survey(engine)
    samples = yield from _choose_samples(engine, survey)
    for sample in samples:
        survey.examine(sample.task, sample.stands_for)
        yield
    for kind in engine.ledger.dormant.kinds():
        yield from survey.count_dormant(kind)
    for row in survey.rows.values():
        _add_details(engine, row)
        yield
    return sorted(survey.rows.values(), key=lambda row: -row["waited_s"])


def _choose_samples(engine: Engine, survey: _Survey) -> Steps[list[_Sample]]:
    """Choose the resident tasks whose cause is looked up."""
    samples: list[_Sample] = []
    ungrouped = []
    for group, members in engine.census.groups().items():
        if group.is_overdue:
            for index, count in _spread(members):
                _, task = members[index]
                samples.append(_Sample(task, count))
        elif group.category is Category.OTHER:
            ungrouped.append(engine.census.tasks_of(group))
    # The census does not tell which of these are overdue or similar, so each one is looked at.
    by_traits: dict[Hashable, list[str]] = {}
    for batch in slices(chain(*ungrouped), counts.TASKS_PER_STEP):
        for state in map(engine.ledger.task, batch):
            if state.task is not None and survey.overdue_s(state):
                by_traits.setdefault(survey.traits(state), []).append(state.task.key)
        yield
    for tasks in by_traits.values():
        samples += [_Sample(tasks[index], count) for index, count in _spread(tasks)]
    return samples


def _add_details(engine: Engine, row: OverdueRow) -> None:
    """Add the conversation and the message of the row's task, and name a deadlock that it waits behind."""
    if row["cause"] in BEHIND_OTHERS and (cycle := engine.deadlocks.ahead_of(row["task"])):
        row["reason"] = f"it waits for a deadlock: {cycle}. Cancel one of these tasks."
    preview = turn_preview(engine.ledger, engine.ledger.task(row["task"]))
    row["conversation"] = preview["conversation"]
    row["message"] = preview["message"]


def _spread(tasks: Sequence[object]) -> list[tuple[int, int]]:
    """Return evenly spaced indexes from the first on, each with the number of tasks that it stands for."""
    stride = math.ceil(len(tasks) / SAMPLES)
    return [(index, min(stride, len(tasks) - index)) for index in range(0, len(tasks), stride)]


def _reachable_others(engine: Engine) -> frozenset[Member]:
    """Return the other live replicas, which report on the tasks that they have claimed.

    Until this replica has caught up, its view is that of its last run, so its links decide instead.
    """
    membership = engine.membership
    if membership.settled is None:
        return frozenset(peer.member for peer in membership.peers.values() if peer.linked)
    return membership.view.members - {engine.me}


class _Survey:
    """Collects the rows of one report. All waits are measured up to the time at which it was created."""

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
        """Return how long a task has waited to start; 0 or less if it is not known to wait."""
        engine = self._engine
        task = state.task
        if task is None or state.done is not None or engine.claims.sleepers.is_asleep(task.key, state):
            return 0.0
        if engine.pauses.due_in_s(task.key) is not None:
            return 0.0  # it has begun, and waits for a side effect that is in doubt
        run = engine.executor.committing.get(task.key) or engine.executor.running.get(task.key)
        if run is not None and not run.revoked:
            has_begun = run.has_begun and task.key not in self._lacking_values
            if has_begun:
                return self._now - run.awaits_worker_since  # which is infinite unless it waits for a worker process
            return self._now - run.claimed_at
        is_claimed_elsewhere = bool(engine.claims.holders(state) & self._others)
        if is_claimed_elsewhere and not elections.undecided(engine, state):
            return 0.0  # only that replica knows whether it runs
        return self._waited_without_run_s(state)

    def _waited_without_run_s(self, state: TaskState) -> float:
        """Return how long a task has waited that runs neither here nor, as far as is known, on another replica."""
        engine = self._engine
        claim = state.standing
        if claim is not None and claim.holder:
            # A task that is delegated to and fro gets a new claim each time, so the claim's age says nothing.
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
        """Return how long ago an absent claimant may still have run its tasks; infinity if it is live or unknown."""
        membership = self._engine.membership
        peer = membership.peers.get(claimant.name)
        if peer is None or claimant in membership.view.members:
            return math.inf
        if claimant in membership.view.lingering:
            return self._now - peer.contact
        return self._now - peer.gone_at

    def traits(self, state: TaskState) -> Hashable:
        """Overdue tasks that differ in these are sampled apart, so that many of one sort do not hide another."""
        engine = self._engine
        assert state.task is not None
        claimant = state.standing.claimant if state.standing is not None else None
        is_ready = waits(state, engine.ledger.task, self._wall_s * 1000) is None
        has_no_turn_ahead = engine.turns.blocker(state.task.key) is None
        is_blocked = engine.ledger.is_blocked(state.task.key)
        return state.task.kind, claimant, is_ready, has_no_turn_ahead, is_blocked

    def examine(self, task: str, count: int) -> None:
        """Add `count` tasks under the cause of this one, unless it has started meanwhile."""
        state = self._engine.ledger.task(task)
        if state.task is not None and (waited_s := self.overdue_s(state)):
            self._add(state.task.kind, wait_reasons.of_overdue(self._engine, state), task, waited_s, count)

    def count_dormant(self, kind: str) -> Steps[None]:
        """Count the overdue tasks that are still only on disk."""
        due = self._engine.dormancy.due_before(kind, (self._wall_s - OVERDUE_S) * 1000)
        for batch in slices(islice(due, DORMANT_MAX)):
            reason = wait_reasons.of_dormant(self._engine, kind)
            first = batch[0]
            self._add(kind, reason, first.task, self._wall_s - first.due_ms / 1000, len(batch))
            yield

    def _add(self, kind: str, reason: Reason, task: str, waited_s: float, count: int) -> None:
        """Add `count` tasks to the row of their kind and cause. The row names the task that has waited longest."""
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
            row = max(known, row, key=lambda candidate: candidate["waited_s"])
            row["count"] = known["count"] + count
        self.rows[label, reason.cause] = row
