"""Moves waiting and delayed tasks out of RAM, and loads them when they are due, as fast as the mesh starts them.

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
from actonce.tasks.claiming.alarms import Alarms
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.executor import Executor
from actonce.tasks.turns.queues import TurnQueues

LEAD_MS = 1_000
"""A task is loaded this long before it is due."""
UNLOADS_PER_TICK = 128
"""Or a quarter of the candidates, so that a replica that copies an archive keeps up."""
RETRY_S = 10.0
"""When to look again at a task that is in use, or whose conversation is."""
TURNS_MAX = 64
"""A conversation with more unfinished turns stays in RAM, because each message would load them all."""
WINDOW = 1_000
"""Tasks of one kind that were loaded for their deadline, and that nobody has claimed yet."""
LOADS_PER_TICK = 128
TRICKLE_PER_TICK = 16
"""Beyond the window, while this replica is idle: those in it may be waiting for a limit or for another replica."""
STALL_S = 1.0
"""A busy replica loads as many whenever it has loaded none for this long."""


@dataclass(slots=True)
class _Deadlines:
    """How far the tasks of one kind have been loaded."""

    start: tuple[int, int, str] = (0, 0, "")
    """The deadline, stamp and id before which no task is dormant."""
    window: dict[str, int] = field(default_factory=dict)
    """Loaded task -> its epoch then."""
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
    ) -> None:
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self._claims = claims
        self._executor = executor
        self._turns = turns
        self._deadlines: dict[str, _Deadlines] = {}
        self._retries = Alarms[str]()
        self._moved: list[str] = []
        self.pinned: Container[str] = ()
        """Tasks that must stay in RAM though the executor does not have them."""

    def due_before(self, kind: str, until_ms: float) -> Iterator[OpenTask]:
        """The tasks of a kind that are still dormant though they were due by then, earliest first."""
        start = self._deadlines.get(kind, _Deadlines()).start
        listed = self._ledger.archive.open_tasks(OpenOrder.DUE, (kind, *start)) if start[0] <= until_ms else ()
        due = takewhile(lambda one: one.kind == kind and one.due_ms <= until_ms, listed)
        return (one for one in due if one.task not in self._ledger.tasks.resident)

    def recover(self) -> None:
        """Call it once the ledger has recovered."""
        self._deadlines = {kind: _Deadlines() for kind in sorted(self._ledger.dormant.kinds())}

    def changed(self, keys: list[str]) -> None:
        """Handle new entries: a task leaves its window when it is claimed, ends, or is behind another turn."""
        for deadlines in self._deadlines.values():
            for task in deadlines.window.keys() & keys if deadlines.window else ():
                state = self._ledger.tasks.resident.get(task)
                is_over = state is None or state.done is not None or state.epoch > deadlines.window[task]
                if is_over or self._turns.blocker(task) is not None:  # which may wait for ever
                    del deadlines.window[task]

    def turn_moved(self, task: str) -> None:
        """A turn that was loaded ahead of its start joins its queue without a new entry."""
        if self._deadlines:
            self._moved.append(task)

    def tick(self) -> None:
        """Load and unload a bounded number of tasks."""
        horizon_ms = self._world.wall() * 1000 + LEAD_MS
        for kind, deadlines in self._deadlines.items():
            if deadlines.start[0] <= horizon_ms:
                self._load_due(kind, deadlines, horizon_ms)
        self._ledger.dormant.load_late()
        self._ledger.announce_loaded()
        while self._ledger.archive.repaired:
            self._claims.changed(self._turns.repaired(self._ledger.archive.repaired.pop().conversation))
        self.changed(self._moved)
        self._moved.clear()
        self._unload_idle(horizon_ms + LEAD_MS)

    # Loading

    def _load_due(self, kind: str, deadlines: _Deadlines, horizon_ms: float) -> None:
        room = self._room(kind, deadlines)
        if room <= 0:
            return
        deadlines.loaded_at = self._world.now()
        for number, one in enumerate(self._ledger.archive.open_tasks(OpenOrder.DUE, (kind, *deadlines.start))):
            if one.kind != kind:
                break
            if one.due_ms > horizon_ms or number == room:
                deadlines.start = (one.due_ms, one.asked, one.task)
                return
            if self._ledger.residency.load_listed(one.task):
                deadlines.window[one.task] = self._ledger.task(one.task).epoch
        deadlines.start = (NEVER, 0, "")

    def _room(self, kind: str, deadlines: _Deadlines) -> int:
        """Half of the limit on open tasks is left for new ones."""
        share = math.ceil(self._settings.open_tasks_max / 2) - len(deadlines.window)
        room = min(LOADS_PER_TICK, WINDOW - len(deadlines.window))
        is_stalled = self._world.now() >= deadlines.loaded_at + STALL_S
        if (self._claims.free or is_stalled) and not (self._ledger.read_only or self._claims.is_barred(kind)):
            room = max(room, TRICKLE_PER_TICK)
        return min(room, share)

    # Unloading

    def _unload_idle(self, horizon_ms: float) -> None:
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
            if other is None or other.due_ms <= horizon_ms or self._is_in_use(turn):
                self._retries.put(task, int((self._world.now() + RETRY_S) * 1000))
                return []
            if turn != task:
                entries.append(other)
        for one in entries:
            self._ledger.dormant.unload(one.task)
            deadlines = self._deadlines.setdefault(one.kind, _Deadlines())
            deadlines.start = min(deadlines.start, (one.due_ms, one.asked, one.task))
        return [one.task for one in entries]

    def _is_in_use(self, task: str) -> bool:
        if outage_of(self._ledger.task(task)) is not None:  # reports count only resident tasks
            return True
        return self._executor.has(task) or task in self.pinned or self._ledger.is_blocked(task)
