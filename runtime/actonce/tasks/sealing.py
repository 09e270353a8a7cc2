"""Fixes what a run under the `majority` guard inherits from the runs of other processes.

Invariant: a run writes nothing until its seal, and all that it inherits, are on the disks of a majority. So whoever
continues that run has its whole history, and nothing that its predecessors wrote unseen counts.
"""

from __future__ import annotations

from collections.abc import Callable

from actonce.guards.majority import Majority
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.barrier import ReplicationBarrier
from actonce_crdt import HISTORY_VERSION, Seal
from actonce_crdt.history.seals import Position, position_in_run

NOTHING: Position = (0, 0)


class Sealing:
    """Writes the seals of one replica."""

    def __init__(self, *, ledger: Ledger, barrier: ReplicationBarrier, majority: Majority) -> None:
        self._ledger = ledger
        self._barrier = barrier
        self._majority = majority

    def is_due(self, task: str, epoch: int) -> bool:
        """Whether another process may have run the task since we did. The grants of this epoch say so."""
        over = max([grant.over for grant in self._ledger.task(task).grants if grant.epoch == epoch], default=0)
        if not over or self._ledger.mesh_version < HISTORY_VERSION:
            return False
        base, _ = self._end_of_history(task, epoch)
        return base <= over and base != epoch

    def seal(self, run: Run, then: Callable[[], None]) -> None:
        """Seal the history as it is now. Call `then` when the run may begin, or is revoked."""
        ledger = self._ledger
        end = self._end_of_history(run.task, run.epoch)
        if end == NOTHING:  # whoever reads an entry of this run has read the seal before it
            self._write(run, end)
            then()
            return
        known = ledger.state_vector()

        def write() -> None:
            # Only a voter that had read the inheritance before the seal confirms both when it confirms the seal.
            readers = self._majority.readers_of(known)
            clock = 0 if run.revoked else self._write(run, end)
            self._barrier.when_committed(run, lambda: check(self._majority.is_kept_by(readers, clock)))

        def check(is_kept: bool) -> None:
            if is_kept or run.revoked:
                run.is_history_shared = True
                then()
            else:
                self._barrier.when_all_read(run, write)

        self._barrier.when_all_read(run, write)

    def _write(self, run: Run, end: Position) -> int:
        ledger = self._ledger
        ledger.write(Seal(run.task, ledger.stamp(), ledger.name, run.epoch, *end))
        if (tries := ledger.task(run.task).tries) is not None:
            ledger.write(tries)  # its author may compact it away behind a later one, which is now ignored
        return ledger.next_clock

    def _end_of_history(self, task: str, epoch: int) -> Position:
        state = self._ledger.state
        ignored = state.ignored.get(task, {})
        counted = (record for entry_id, record in state.entries_about(task).items() if entry_id not in ignored)
        positions = filter(None, map(position_in_run, counted))
        return max((position for position in positions if position[0] <= epoch), default=NOTHING)
