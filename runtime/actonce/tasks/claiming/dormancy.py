"""Moves waiting and delayed tasks out of RAM, and loads them again when they are due.

A mesh may hold a million reminders for next week. Such a task is *dormant* while only its archive row on disk holds it,
and *resident* while it is in RAM. The archive lists the dormant tasks of each kind by deadline, and a cursor into that
list says how far they have been loaded.

If many fall due together, they are loaded only as fast as the mesh starts them. The *window* of a kind holds the tasks
that were loaded for their deadline and that nobody has claimed yet, and loading slows down while it is full.

This is each replica's own cache policy. Nothing is written, and any entry for a dormant task loads it at once.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterator
from dataclasses import dataclass, field
from itertools import islice, takewhile

from actonce.core.archive import NEVER, OpenOrder, OpenTask
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.model.outages import outage_of
from actonce.storage.ledger import Ledger
from actonce.tasks.cancellations import Cancellations
from actonce.tasks.claiming.alarms import Alarms
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.executor import Executor
from actonce.tasks.task_deadlines import TaskDeadlines
from actonce.tasks.turns.queues import TurnQueues

LEAD_MS = 1_000
"""A task is loaded this long before it is due."""
UNLOADS_PER_TICK = 128
"""A tick examines this many candidates, or a quarter of all, so that a replica that copies an archive keeps up."""
RETRY_S = 10.0
"""How soon to try again to unload a task that was in use, or whose conversation was."""
TURNS_MAX = 64
"""A conversation with more unfinished turns stays in RAM, because each message would load them all."""
WINDOW = 1_000
"""The size of a full window."""
LOADS_PER_TICK = 128
TRICKLE_PER_TICK = 16
"""How many tasks a tick loads despite a full window, if this replica has a free worker slot.

The tasks in the window may be waiting for a limit or for another replica, and must not hold up the rest.
"""
STALL_S = 1.0
"""A replica without a free worker slot also loads `TRICKLE_PER_TICK` tasks, if it has loaded none for this long."""


@dataclass(slots=True)
class _Deadlines:
    """How far the tasks of one kind have been loaded."""

    start: tuple[int, int, str] = (0, 0, "")
    """The cursor, as deadline, stamp and id. No task that sorts before it is dormant."""
    window: dict[str, int] = field(default_factory=dict)
    """Loaded task -> its epoch when it was loaded. A higher epoch shows that it has been claimed since."""
    loaded_at: float = -math.inf


class Dormancy:
    """Decides which open tasks one replica holds in RAM."""

    def __init__(
        self,
        *,
        world: World,
        settings: Settings,
        ledger: Ledger,
        claims: Claims,
        executor: Executor,
        turns: TurnQueues,
        cancellations: Cancellations,
        task_deadlines: TaskDeadlines,
    ) -> None:
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self._claims = claims
        self._executor = executor
        self._turns = turns
        self._cancellations = cancellations
        self._task_deadlines = task_deadlines
        self._deadlines: dict[str, _Deadlines] = {}
        self._retries = Alarms[str]()
        """When to try again to unload a task. These alarms are on the monotonic clock."""
        self._moved: list[str] = []
        """The turns that `turn_moved` has reported since the last tick."""
        self.pinned: Container[str] = ()
        """Tasks that must stay in RAM though the executor does not have them."""

    def due_before(self, kind: str, until_ms: float) -> Iterator[OpenTask]:
        """The tasks of a kind that are still dormant though they were due by then, earliest first."""
        start = self._deadlines.get(kind, _Deadlines()).start
        first_due_ms, _, _ = start
        listed = self._ledger.archive.open_tasks(OpenOrder.DUE, (kind, *start)) if first_due_ms <= until_ms else ()
        due = takewhile(lambda entry: entry.kind == kind and entry.due_ms <= until_ms, listed)
        return (entry for entry in due if entry.task not in self._ledger.tasks.resident)

    def recover(self) -> None:
        """Start a cursor for each kind that has dormant tasks. Call it once the ledger has recovered."""
        self._deadlines = {kind: _Deadlines() for kind in sorted(self._ledger.dormant.kinds())}

    def changed(self, keys: list[str]) -> None:
        """Handle new entries: a task leaves its window when it is claimed, ends, or is behind another turn."""
        for deadlines in self._deadlines.values():
            if not deadlines.window:
                continue
            for task in deadlines.window.keys() & keys:
                state = self._ledger.tasks.resident.get(task)
                is_ended_or_claimed = state is None or state.done is not None or state.epoch > deadlines.window[task]
                # The turn ahead of it may wait for ever, and would keep the window full.
                if is_ended_or_claimed or self._turns.blocker(task) is not None:
                    del deadlines.window[task]

    def turn_moved(self, task: str) -> None:
        """Note that a turn has moved in its queue. One that was loaded early joins its queue without a new entry."""
        if self._deadlines:
            self._moved.append(task)

    def tick(self) -> None:
        """Load and unload a bounded number of tasks."""
        horizon_ms = self._world.wall() * 1000 + LEAD_MS
        for kind, deadlines in self._deadlines.items():
            first_due_ms, _, _ = deadlines.start
            if first_due_ms <= horizon_ms:
                self._load_due(kind, deadlines, horizon_ms)
        self._ledger.dormant.load_late()
        self._ledger.announce_loaded()
        while self._ledger.archive.repaired:
            self._claims.changed(self._turns.repaired(self._ledger.archive.repaired.pop().conversation))
        self.changed(self._moved)
        self._moved.clear()
        # The margin keeps a task from being unloaded just before it would be loaded again.
        self._unload_idle(horizon_ms + LEAD_MS)

    # Loading

    def _load_due(self, kind: str, deadlines: _Deadlines, horizon_ms: float) -> None:
        """Load the tasks of a kind that are due by `horizon_ms`, as far as there is room, and advance the cursor."""
        room = self._room(kind, deadlines)
        if room <= 0:
            return
        deadlines.loaded_at = self._world.now()
        for number, entry in enumerate(self._ledger.archive.open_tasks(OpenOrder.DUE, (kind, *deadlines.start))):
            if entry.kind != kind:
                break
            if entry.due_ms > horizon_ms or number == room:
                deadlines.start = (entry.due_ms, entry.asked, entry.task)
                return
            if self._ledger.residency.load_listed(entry.task):
                deadlines.window[entry.task] = self._ledger.task(entry.task).epoch
        deadlines.start = (NEVER, 0, "")

    def _room(self, kind: str, deadlines: _Deadlines) -> int:
        """How many tasks of a kind this tick may load."""
        # A window takes at most half of the limit on open tasks, which leaves the rest for new tasks.
        share = math.ceil(self._settings.open_tasks_max / 2) - len(deadlines.window)
        room = min(LOADS_PER_TICK, WINDOW - len(deadlines.window))
        is_stalled = self._world.now() >= deadlines.loaded_at + STALL_S
        wants_more = self._claims.free or is_stalled
        if wants_more and not self._ledger.read_only and not self._claims.is_barred(kind):
            room = max(room, TRICKLE_PER_TICK)
        return min(room, share)

    # Unloading

    def _unload_idle(self, horizon_ms: float) -> None:
        """Unload some of the tasks that only wait, and are not due before `horizon_ms`."""
        idle = self._ledger.residency.idle
        for task in self._retries.pop_due(self._world.now() * 1000):
            idle[task] = None
        if not idle:
            return
        unloaded: list[str] = []
        for task in list(islice(idle, max(UNLOADS_PER_TICK, len(idle) // 4))):
            if self._ledger.residency.is_committed(task):
                del idle[task]
                unloaded += self._unload_with_conversation(task, horizon_ms)
        if unloaded:
            self._ledger.changed.emit(unloaded)

    def _unload_with_conversation(self, task: str, horizon_ms: float) -> list[str]:
        """Unload a task and all turns of its conversation, or none of them. Returns the ids of the unloaded tasks."""
        residency = self._ledger.residency
        entry = residency.idle_entry(task)
        if entry is None or entry.due_ms <= horizon_ms:
            return []
        turns = self._ledger.tasks.turns_of(entry.conversation) if entry.conversation else [task]
        if len(turns) > TURNS_MAX:
            return []
        entries = [entry]
        for turn in turns:
            other = entry if turn == task else residency.idle_entry(turn)
            if other is None or self._is_due(other, horizon_ms) or self._is_in_use(turn):
                self._retries.put(task, int((self._world.now() + RETRY_S) * 1000))
                return []
            if turn != task:
                entries.append(other)
        for unloaded in entries:
            self._ledger.dormant.unload(unloaded.task)
            self._task_deadlines.unloaded(unloaded.task, unloaded.kind, unloaded.asked)
            deadlines = self._deadlines.setdefault(unloaded.kind, _Deadlines())
            deadlines.start = min(deadlines.start, (unloaded.due_ms, unloaded.asked, unloaded.task))
        return [unloaded.task for unloaded in entries]

    def _is_due(self, entry: OpenTask, horizon_ms: float) -> bool:
        return min(entry.due_ms, self._task_deadlines.deadline_ms(entry.kind, entry.asked)) <= horizon_ms

    def _is_in_use(self, task: str) -> bool:
        if outage_of(self._ledger.task(task)) is not None:  # reports count only resident tasks
            return True
        if self._cancellations.is_pending(task):
            return True
        return self._executor.has(task) or task in self.pinned or self._ledger.is_blocked(task)
