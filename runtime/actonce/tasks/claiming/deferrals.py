"""Defers the claim of a task that is ours and ready, if it is better claimed a little later.

Suppose that replica a records a retry of a task for 30 seconds from now, and then dies. Replica b owns the task at
once, but must still let the rest of that delay pass. There are four such reasons, which are checked in this order:

1. The retry after its latest failure is not due yet.
2. A replica that its placement prefers is gone, and may return (`contenders.py`).
3. It may have frozen its claimant, and would freeze us too (`tasks/poison/stall_holds.py`).
4. Its claimant is about to be in play again after a partition (`merge_holds.py`).

**Invariant: a deferred task has a timer that scans it again.** So the caller can leave it out of the ready queue.
To defer a claim is always safe, since it only delays the task.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from actonce.core.world import World
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.model.agent import TaskSpec
from actonce.model.outages import retry_wait_s
from actonce.tasks.claiming.contenders import stand_in_s
from actonce.tasks.claiming.merge_holds import MergeHolds
from actonce.tasks.poison.stall_holds import RECHECK_S, StallHolds
from actonce.tasks.turns.queues import placement_key
from actonce_crdt import TaskState

RETRY_WAIT_S_MAX = 60.0
"""The longest wait for a retry time that another replica has recorded, since that replica's clock may be wrong."""


class _RetryDelay(NamedTuple):
    failure: object
    """Tells the task's latest failure from earlier ones. It is only compared for equality."""
    ends_at: float
    """On our steady clock."""


class Deferrals:
    """The claims that one replica puts off."""

    def __init__(
        self,
        *,
        world: World,
        membership: Membership,
        guards: Guards,
        kinds: Mapping[str, TaskSpec],
        stall_holds: StallHolds,
        rescan: Callable[[Iterable[str]], None],
    ) -> None:
        """
        Args:
            rescan: called with a task whose deferral may be over.
        """
        self._world = world
        self._membership = membership
        self._guards = guards
        self._kinds = kinds
        self._stall_holds = stall_holds
        self._rescan = rescan
        self.merge_holds = MergeHolds(membership)
        self._retry_delays: dict[str, _RetryDelay] = {}

    def defers(self, task: str, state: TaskState) -> bool:
        """Defer the claim of a ready task if need be, and return whether it is deferred."""
        assert state.task is not None
        kind = state.task.kind
        now = self._world.now()
        wait_s = self._retry_wait_s(task, state, now)
        if wait_s <= 0 or state.cancel is not None:  # a cancelled task only needs its outcome, and not its retry
            wait_s = stand_in_s(self._membership, self._kinds[kind], placement_key(task, state), now)
        if wait_s <= 0 and self._stall_holds.defers(task, state):
            wait_s = RECHECK_S
        if wait_s <= 0 and self.merge_holds.defers(task, self._guards.of(kind).claimants(state), now):
            wait_s = RECHECK_S
        if wait_s > 0:
            self._world.call_later(wait_s, lambda: self._rescan([task]))
        return wait_s > 0

    def _retry_wait_s(self, task: str, state: TaskState, now: float) -> float:
        """How long a task must still wait for the retry after its latest failure.

        The wall clock is read once for each failure, so that a wrong time does not defer the task again.
        """
        if state.tries is None:
            return 0.0
        failure = (state.attempt, state.attempts)
        delay = self._retry_delays.get(task)
        if delay is None or delay.failure != failure:
            wait_s = retry_wait_s(state, self._world.wall(), limit_s=RETRY_WAIT_S_MAX)
            delay = self._retry_delays[task] = _RetryDelay(failure, ends_at=now + wait_s)
        return delay.ends_at - now

    def claimed(self, task: str) -> None:
        """We write a claim of this task, so its next deferral begins afresh."""
        self._retry_delays.pop(task, None)
        self.merge_holds.drop(task)

    def drop(self, task: str) -> None:
        """Forget a task that has ended."""
        self._retry_delays.pop(task, None)
        self._stall_holds.drop(task)
        self.merge_holds.drop(task)
