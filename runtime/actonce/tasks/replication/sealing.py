"""Records what a run under the `majority` guard inherits from the runs of other processes.

Suppose that replica a is cut off and goes on recording steps, while b takes its task over. When the partition heals,
those steps arrive, and would mix with the steps of b. So b first writes a *seal*: an entry that names the last entry of
the task's history that b knows. The entries up to there are its *inheritance*, and the rest of a's run is ignored.

Invariant: a run writes nothing until its seal and its inheritance are on the disks of a majority. So whoever continues
that run has its whole history, and nothing that its predecessors wrote unseen counts.

`runtime/docs/internals/history.md` has the whole argument.
"""

from __future__ import annotations

from collections.abc import Callable

from actonce.guards.majority import Majority
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce_crdt import Seal
from actonce_crdt.history.seals import Position, position_in_run

NOTHING: Position = (0, 0)
"""The end of an empty history. A `Position` is the epoch of a run, and the stamp of one of its entries."""


class Sealing:
    """Writes the seals of one replica."""

    def __init__(self, *, ledger: Ledger, barrier: ReplicationBarrier, majority: Majority) -> None:
        self._ledger = ledger
        self._barrier = barrier
        self._majority = majority

    def is_due(self, task: str, epoch: int) -> bool:
        """Whether the run of this epoch needs a seal, because another process may have run the task since we did."""
        # `over` is the highest epoch that our voters know to have been granted to another process.
        over = max([grant.over for grant in self._ledger.task(task).grants if grant.epoch == epoch], default=0)
        if not over:
            return False
        # `base` is the epoch of the last run in the history. A run of ours after `over` has been sealed already.
        base, _ = self._end_of_history(task, epoch)
        return base <= over and base != epoch

    def seal(self, run: Run, then: Callable[[], None]) -> None:
        """Seal the history as it is now. Call `then` when the run may begin, or is revoked."""
        ledger = self._ledger
        end = self._end_of_history(run.task, run.epoch)
        if end == NOTHING:
            # There is no inheritance to wait for, and whoever reads an entry of this run has read the seal before it.
            self._write(run, end)
            then()
            return
        known = ledger.state_vector()

        def write() -> None:
            # A journal commits in order. So a voter that confirms the seal has the inheritance on disk too, but only if
            # it had read the inheritance before the seal was written.
            readers = self._majority.readers_of(known)
            clock = 0 if run.revoked else self._write(run, end)
            self._barrier.when_committed(run, lambda: check(self._majority.is_kept_by(readers, run.spec.kind, clock)))

        def check(is_kept: bool) -> None:
            if is_kept or run.revoked:
                run.is_history_shared = True
                then()
            else:  # other voters made up the majority, so write the seal again
                self._barrier.when_all_read(run, write)

        self._barrier.when_all_read(run, write)

    def _write(self, run: Run, end: Position) -> int:
        """Write the seal of a history that ends at `end`. Return the clock that the voters must confirm."""
        ledger = self._ledger
        ledger.write(Seal(run.task, ledger.stamp(), ledger.name, run.epoch, *end))
        if (tries := ledger.task(run.task).tries) is not None:
            # Copy the record of the last failed attempt. Its author may compact it away in favour of a later one,
            # which the seal makes everybody ignore.
            ledger.write(tries)
        return ledger.next_clock

    def _end_of_history(self, task: str, epoch: int) -> Position:
        """Return the position of the last entry that counts, among the task's runs up to this epoch."""
        state = self._ledger.state
        ignored = state.ignored.get(task, {})
        counted = (record for entry_id, record in state.entries_about(task).items() if entry_id not in ignored)
        positions = filter(None, map(position_in_run, counted))
        return max(((run_epoch, stamp) for run_epoch, stamp in positions if run_epoch <= epoch), default=NOTHING)
