"""Lets a reminder pass a turn whose model is silent, and would otherwise hold it up until the request times out.

Only one handler of a conversation runs at a time. So the turn is unloaded, which drops its request, and is replayed
after the reminder. That uses up no attempt.

The model may only be thinking. So the silence that it is allowed doubles each time, and frequent reminders cannot keep
it from ever answering.
"""

from __future__ import annotations

from functools import partial

from actonce.core.world import World
from actonce.features.steps.service import Steps
from actonce.features.waits.service import Waits
from actonce.model.outages import AWAITS_OUTAGE, SILENT_MODEL
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.executor import Executor
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce.tasks.turns.queues import TurnQueues

SILENCE_S = 3.0
"""How long a model may be silent before its turn is first unloaded for a reminder."""


class SilentTurns:
    """Watches the turns that run on one replica."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        queues: TurnQueues,
        barrier: ReplicationBarrier,
        executor: Executor,
        steps: Steps,
        waits: Waits,
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._queues = queues
        self._barrier = barrier
        self._executor = executor
        self._steps = steps
        self._waits = waits
        self._leaving: set[Run] = set()
        """The runs that are unloaded once the members have read their entries."""

    def tick(self) -> None:
        self._leaving = {run for run in self._leaving if not run.revoked}
        for task in self._queues.heads_before_reminders():
            run = self._executor.running.get(task)
            if run is not None and run not in self._leaving and self._is_silent(run):
                self._leaving.add(run)
                unload = partial(self._unload, run, run.model_silent_since)
                self._barrier.when_all_read(run, partial(self._barrier.when_open, run, unload))

    def _is_silent(self, run: Run) -> bool:
        """Whether the model has been silent for too long, and the handler has nothing else under way."""
        only_awaits_model = len(run.doing) == 1 and not run.branches
        silence_s = self._world.now() - run.model_silent_since
        return not run.revoked and only_awaits_model and silence_s >= SILENCE_S * 2.0 ** self._times_unloaded(run)

    def _times_unloaded(self, run: Run) -> int:
        """Count how often this has happened since the turn last waited for anything else."""
        waiting = self._ledger.task(run.task).waiting
        waits = waiting.waits if waiting is not None else ()
        return next((wait.mark for wait in waits if (wait.source, wait.name) == (AWAITS_OUTAGE, SILENT_MODEL)), 0)

    def _unload(self, run: Run, silent_since: float) -> None:
        self._leaving.discard(run)
        has_gone_on = run.model_silent_since != silent_since or not self._is_silent(run)
        if has_gone_on or run.task not in self._queues.heads_before_reminders():
            return
        self._steps.commit_errors_tentatively(run)
        self._waits.unloading.emit(run)
        self._waits.holds.hold_for_reminders(run, count=self._times_unloaded(run) + 1, needs=self._waits.needs(run))
