"""Cancels the tasks that are still open at the `deadline=` of their kind.

No deadline is stored. Each replica derives it from its own declaration, and from the stamp of the task's submission or
latest retry. The task's owner then writes an ordinary cancellation, so a restart or a failover loses nothing.

A resident task has an alarm. A dormant one has none: the archive lists the open tasks by age, so a cursor for each kind
loads them as they become overdue.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from actonce.core.archive import OpenOrder
from actonce.core.events import Port
from actonce.core.slices import one_slice
from actonce.core.world import World
from actonce.guards.guard import Guards
from actonce.model.agent import TaskSpec
from actonce.storage.ledger import Ledger
from actonce.storage.open_tasks import asked_stamp
from actonce.storage.proposals import due_proposals
from actonce.tasks.claiming.alarms import DUE_MAX, Alarms
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.turns.queues import TurnQueues, placement_key
from actonce_crdt import Cancel, TaskState
from actonce_crdt.stamps import COUNTER_BITS

RECHECK_MS = 1_000
"""How soon to look again at an overdue task that we may not cancel. Its owner may die before it does so."""
LOADED_MAX = 1_000
"""No more dormant tasks are loaded while this many of those that were loaded for their deadline are still open."""
LOADS_PER_TICK = 128
LISTED_PER_TICK = 2_048
"""A cursor passes the dormant tasks of other kinds too, once in the life of a process."""


@dataclass(slots=True)
class _Cursor:
    """A place in the archive's list of open tasks. No task of its kind that stands before it is dormant."""

    asked: int = 0
    task: str = ""
    is_at_end: bool = False


class TaskDeadlines:
    """The deadlines of the open tasks, on one replica."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        claims: Claims,
        turns: TurnQueues,
        guards: Guards,
        kinds: Mapping[str, TaskSpec],
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._claims = claims
        self._turns = turns
        self._guards = guards
        self.lengths_ms = {kind: math.ceil(spec.deadline_s * 1000) for kind, spec in kinds.items() if spec.deadline_s}
        """By kind. While it is empty, the engine calls nothing here."""
        self.is_exempt: Port[Callable[[str], bool]] = Port()
        """Whether a task has no deadline, although its kind has one."""
        self._alarms = Alarms[str]()
        self._cursors = {kind: _Cursor() for kind in self.lengths_ms}
        self._loaded: set[str] = set()
        """The open tasks that a cursor has loaded."""

    def deadline_ms(self, kind: str, asked: int) -> float:
        """Return the deadline of a task that was submitted or last retried at this stamp. It may be infinite."""
        return (asked >> COUNTER_BITS) + self.lengths_ms.get(kind, math.inf)

    def is_overdue(self, state: TaskState) -> bool:
        """Whether an open task's deadline has passed. For a cancelled task: whether it had at the cancellation."""
        if state.task is None or state.done is not None:
            return False
        at_ms = self._world.wall() * 1000 if state.cancel is None else state.cancel.stamp >> COUNTER_BITS
        has_passed = self.deadline_ms(state.task.kind, asked_stamp(state)) <= at_ms
        return has_passed and not self.is_exempt.get()(state.task.key)

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new entries for these keys, and tasks that were loaded or unloaded."""
        for key in keys:
            state = self._ledger.tasks.resident.get(key)
            if state is None or state.task is None or state.done is not None:
                self._alarms.discard(key)
                self._loaded.discard(key)
            elif state.task.kind in self.lengths_ms:
                self._alarms.put(key, int(self.deadline_ms(state.task.kind, asked_stamp(state))))

    def unloaded(self, task: str, kind: str, asked: int) -> None:
        """Make sure that the cursor comes to a task that has just become dormant."""
        cursor = self._cursors.get(kind)
        if cursor is not None and (cursor.is_at_end or (asked, task) < (cursor.asked, cursor.task)):
            self._cursors[kind] = _Cursor(asked, task)

    def tick(self) -> None:
        """Load and cancel a bounded number of overdue tasks. The caller has checked that this replica may act."""
        now_ms = self._world.wall() * 1000
        for kind, cursor in self._cursors.items():
            if not cursor.is_at_end and self.deadline_ms(kind, cursor.asked) <= now_ms:
                self._load_overdue(kind, cursor, now_ms)
        self._ledger.announce_loaded()
        for _ in one_slice(self._world.now, range(DUE_MAX), DUE_MAX):
            due = self._alarms.pop_due(now_ms, 1)
            if not due:
                break
            self._cancel(due[0], now_ms)

    def _load_overdue(self, kind: str, cursor: _Cursor, now_ms: float) -> None:
        room = min(LOADS_PER_TICK, LOADED_MAX - len(self._loaded))
        if room <= 0:
            return
        for number, entry in enumerate(self._ledger.archive.open_tasks(OpenOrder.AGE, (cursor.asked, cursor.task))):
            if self.deadline_ms(kind, entry.asked) > now_ms or not room or number == LISTED_PER_TICK:
                cursor.asked, cursor.task = entry.asked, entry.task
                return
            if entry.kind == kind and self._ledger.residency.load_listed(entry.task):
                self._loaded.add(entry.task)
                room -= 1
        cursor.is_at_end = True

    def _cancel(self, task: str, now_ms: float) -> None:
        """Cancel a task whose alarm has rung, if that is up to us now. Otherwise set the alarm again."""
        state = self._ledger.task(task)
        if state.task is None or state.done is not None or state.cancel is not None:
            return
        kind = state.task.kind
        is_ours = self._claims.owns(placement_key(task, state), kind) and not self._ledger.slots.stops(state)
        # A replica without its guard's consent may be cut off, and would not know that the task has ended in time.
        may_cancel = is_ours and self._guards.of(kind).may_ask()
        if may_cancel and self.is_overdue(state) and not self._may_be_consumed(task):
            # This is the lowest epoch that counts. So any later retry voids the entry, even one that has not seen it.
            epoch = 0 if state.reopen is None else state.reopen.epoch + 1
            self._ledger.write(Cancel(task, self._ledger.stamp(), self._ledger.name, epoch))
        else:
            self._alarms.put(task, int(now_ms) + RECHECK_MS)

    def _may_be_consumed(self, task: str) -> bool:
        """Whether the turn ahead may have got this message without a trace in the message's own entries.

        That shows once it has published its proposals, which it does at the latest when its own deadline ends it.
        """
        head = self._turns.blocker(task)
        if head is None:
            return False
        return self.is_overdue(self._ledger.task(head)) or bool(due_proposals(self._ledger.state, head))
