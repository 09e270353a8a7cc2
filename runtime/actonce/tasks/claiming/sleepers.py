"""Splits the open tasks into sleepers and the rest.

A handler that waits for long, as in `ctx.sleep` for a day, is *suspended*: its replica ends the run, gives up the
claim, and records the *conditions* that would end the wait. A *sleeper* is a suspended task none of whose conditions
holds yet. All other open tasks are *awake*.

A sleeper has no claim, so a failover, join or restart does nothing for it. Every replica derives the same from the
state, and whoever owns the task when it wakes claims it. This module tracks only resident tasks, which are those in
RAM: see `dormancy.py` for the others.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from typing import Protocol

from actonce.core.events import Event, Port
from actonce.core.world import World
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.alarms import Alarms
from actonce.tasks.turns.passing import OTHER_TURNS, asked_at
from actonce_crdt import Condition, TaskState

DEPLOY = "deploy"
"""The source of the condition for which a task waits while `on_changed="hold"` holds it."""
MEASURE_EVERY_S = 5.0
"""The least time between two updates of `Sleepers.archived_bytes`."""


def is_held(state: TaskState) -> bool:
    """Whether an open task is held until a deploy brings code that fits its history."""
    waiting = state.current_wait
    return waiting is not None and any(condition.source == DEPLOY for condition in waiting.waits)


class WakeCheck(Protocol):
    """Knows what can end a wait, apart from its deadline."""

    def is_ready(self, task: str, condition: Condition) -> bool:
        """Whether the state holds something that ends this wait, such as a signal."""
        ...


class Sleepers:
    """The open tasks of one replica, by whether they sleep."""

    def __init__(self, *, world: World, ledger: Ledger, rescan: Callable[[list[str]], None]) -> None:
        """
        Args:
            rescan: called with sleepers that may have woken.
        """
        self._world = world
        self._ledger = ledger
        self._rescan = rescan
        self.wake_check: Port[WakeCheck] = Port()
        self.awake: dict[str, str] = {}
        """Open task that is no sleeper -> its kind."""
        self.asleep: dict[str, str] = {}
        """Resident sleeper -> its kind."""
        self.kinds: Counter[str] = Counter()
        """The number of open tasks of each kind, asleep or awake. Holds no zeros."""
        self.awake_kinds: Counter[str] = Counter()
        """The same for those that are awake. May hold zeros."""
        self.moved: Event[[str]] = Event()
        """Emitted with a task that has become a sleeper, or has ceased to be one."""
        self.archived_bytes = 0
        """The size of the resident sleepers' archive rows. A few seconds old."""
        self._row_bytes = 0
        """The current value of what `archived_bytes` reports."""
        self._alarms = Alarms[str]()
        self._measured_at = -math.inf
        self._measured = (0, 0)
        """The number of sleepers and the number of the archive's head when `archived_bytes` was last updated."""

    def is_asleep(self, task: str, state: TaskState) -> bool:
        """Whether a task is a sleeper, resident or dormant."""
        if task in self._ledger.tasks.resident:
            return task in self.asleep
        return state.task is not None and state.done is None and state.suspended is not None

    def holds(self, task: str, state: TaskState) -> bool:
        """Record whether an open task is asleep or awake. Returns True for a sleeper."""
        assert state.task is not None
        suspended = state.suspended
        conditions = suspended.waits if suspended is not None and state.cancel is None else []
        if not conditions or any(self._has_ended(task, condition) for condition in conditions):
            self.wake(task, state.task.kind)
            return False
        if task not in self.asleep:
            self.drop(task)
            self.asleep[task] = state.task.kind
            self.kinds[state.task.kind] += 1
            self._row_bytes += self._ledger.residency.rows.size_of(task)
            self.moved.emit(task)
        if deadlines := [condition.until_ms for condition in conditions if condition.until_ms]:
            self._alarms.put(task, min(deadlines))
        return True

    def only_waits(self, task: str, state: TaskState) -> bool:
        """Whether none of a suspended task's own conditions holds yet.

        A turn that was suspended early, to let other turns run, has the further condition `OTHER_TURNS`. It is ignored
        here. That condition always holds, so such a turn is never a sleeper, although its handler has nothing to do.
        """
        conditions = state.suspended.waits if state.suspended is not None and state.cancel is None else []
        return bool(conditions) and not any(
            self._has_ended(task, condition) for condition in conditions if condition.source != OTHER_TURNS
        )

    def _has_ended(self, task: str, condition: Condition) -> bool:
        is_due = 0 < condition.until_ms <= self._world.wall() * 1000  # 0 stands for no deadline
        return is_due or self.wake_check.get().is_ready(task, condition)

    def wake(self, task: str, kind: str) -> None:
        """Count an open task as awake."""
        if task not in self.awake:
            self.drop(task)
            self.awake[task] = kind
            self.kinds[kind] += 1
            self.awake_kinds[kind] += 1

    def drop(self, task: str) -> None:
        """Forget a task that is no longer open."""
        if task in self.asleep:
            self._alarms.discard(task)
            self._row_bytes -= self._ledger.residency.rows.size_of(task)
            self.moved.emit(task)
        elif task in self.awake:
            self.awake_kinds[self.awake[task]] -= 1
        kind = self.asleep.pop(task, None) or self.awake.pop(task, None)
        if kind is not None:
            self.kinds[kind] -= 1
            if not self.kinds[kind]:
                del self.kinds[kind]

    def row_resized(self, task: str, growth: int) -> None:
        """The archive row of a resident task has changed its size."""
        if task in self.asleep:
            self._row_bytes += growth

    def recheck(self, task: str) -> None:
        """Scan a task again if it is suspended, because something that it may wait for has changed."""
        if task in self.asleep or (task in self.awake and asked_at(self._ledger.task(task), [OTHER_TURNS])):
            self._rescan([task])

    def tick(self) -> None:
        """Wake the sleepers whose deadline has come, and update `archived_bytes` now and then."""
        if due := self._alarms.pop_due(self._world.wall() * 1000):
            self._rescan(due)
        now = self._world.now()
        inputs = (len(self.asleep), self._ledger.archive.head.number)
        if inputs != self._measured and now >= self._measured_at + MEASURE_EVERY_S:
            self._measured = inputs
            self._measured_at = now
            self.archived_bytes = self._row_bytes
