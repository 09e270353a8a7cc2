"""Brings the tasks of moving slots to rest on one replica: gently before a freeze, and at once during it."""

from __future__ import annotations

from actonce.core.world import World
from actonce.features.effects.outbox import Outbox
from actonce.model.run import Gate, Run
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.executor import Executor
from actonce_crdt import Step


class Stopping:
    """A drain only saves work, and no guarantee rests on it. So it is not stored, and lapses unless it is renewed."""

    def __init__(
        self, *, world: World, ledger: Ledger, gate: Gate, claims: Claims, executor: Executor, outbox: Outbox
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._slots = ledger.slots
        self._gate = gate
        self._claims = claims
        self._executor = executor
        self._outbox = outbox
        self._run_max_s = 0.0
        self._lapses_at = 0.0

    def drain(self, run_max_s: float) -> None:
        """Start no task of the moving slots, and stop a run that gets older than this after a step. 0 ends it."""
        slots = self._slots
        move = slots.layout.move if run_max_s and slots.layout is not None and slots.is_copying else None
        draining = frozenset[int]() if move is None else move.slots & slots.served
        self._run_max_s = run_max_s
        self._lapses_at = self._world.now() + (0 if move is None else move.pause_s)
        if draining != slots.draining:
            slots.draining = draining
            self._claims.controls_changed()

    def pump(self) -> None:
        """Stop the runs of frozen slots, and those of draining slots that only wait."""
        slots = self._slots
        if slots.draining and self._world.now() >= self._lapses_at:
            self.drain(0)
        is_frozen = slots.served != slots.owned
        for task in filter(self._is_stopped, self._executor.active if is_frozen or slots.draining else ()):
            run = self._executor.running.get(task)
            if run is None:
                self._claims.hand_over(task)
            elif is_frozen or self._executor.waits.idle_waits(run):
                self._stop(run)

    def step_recorded(self, run: Run, _: Step) -> None:
        """A long run loses nothing if it stops now, unless it has a second step in progress."""
        if not self._slots.draining or self._world.now() - run.claimed_at <= self._run_max_s:
            return
        if len(run.doing) - len(run.open_waits) <= 1 and self._is_stopped(run.task):
            self._stop(run)

    def _stop(self, run: Run) -> None:
        """An effect that is under way ends first."""
        if not self._outbox.is_sending(run):
            self._executor.interrupt(run)
            self._claims.hand_over(run.task)

    def _is_stopped(self, task: str) -> bool:
        return self._slots.stops(self._ledger.task(task))

    def busy_tasks(self) -> list[str]:
        """The tasks of draining or frozen slots that have not stopped yet."""
        tasks = {*self._executor.active, *self._executor.committing, *(run.task for run in self._gate.passing())}
        return sorted(filter(self._is_stopped, tasks))
