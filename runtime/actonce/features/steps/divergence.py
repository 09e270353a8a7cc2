"""Makes a run's first divergence final, so that the handler cannot catch the error and go on.

A *run* is one call of the handler. It *diverges* if it does not fit the records of earlier runs, and the rules in
`features/replay/` then raise the internal exception `Divergence`. Suppose that the handler has `except Exception`
around the call that has diverged. If its next call were served, it would act on a path that no uninterrupted run has
taken.

**Invariant: once a run has diverged, every later operation raises the same error.** That error is `StepsChanged`. Some
divergences are *accepted*, which means that the runtime has a remedy and starts the handler again. Those raise its
subclass `HandlerRestarts`. So "raises `StepsChanged`" covers both, everywhere in this package.

The rest of the runtime reaches this module through `Replay` (`attempt.py`).
"""

from __future__ import annotations

from collections.abc import Iterator

from actonce.core.blocks import contextmanager
from actonce.core.errors import StepsChanged
from actonce.core.hooks import HandlerRestarts
from actonce.features.replay.memory.reads import Reads
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.repairs import Repairs


class DivergenceLatch:
    """Keeps the divergence of one run."""

    def __init__(self, reads: Reads, repairs: Repairs | None) -> None:
        """
        Args:
            reads: knows whether memory has changed since an earlier run read it.
            repairs: knows which finished actions the run has not come to. Only a replay has it.
        """
        self._reads = reads
        self._repairs = repairs
        self.divergence: Divergence | None = None
        """Why the run does not fit its task's history, once that has turned out."""

    def check(self) -> None:
        """Raise `StepsChanged` if the run has diverged. Any thread."""
        if self.divergence is not None:
            error = HandlerRestarts if self.divergence.is_accepted else StepsChanged
            raise error(str(self.divergence)) from self.divergence

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Keep a `Divergence` that this block raises, and raise `StepsChanged` in its place."""
        self.check()
        try:
            yield
        except Divergence as divergence:
            # The handler may have taken another path only because `ctx.memory` has changed. Then the task does not
            # fail. The handler starts again, and gets the memory that the earlier run has read.
            restart_with_old_memory = self._reads.cure(divergence)
            self.divergence = (restart_with_old_memory or divergence).with_traceback(None)
            self.check()

    def stop(self, why: str) -> None:
        """Make the run diverge for this reason. Raises `StepsChanged`."""
        with self.checking():
            raise Divergence(why)

    @contextmanager
    def asking_about(self, action: Operation) -> Iterator[None]:
        """Add a question for the operator to a `Divergence` that this block raises over a new post, effect or child.

        Suppose that the effect "charge" is blocked, and that the run has not come to the finished effect "pay". Only a
        person can tell whether the two are the same. So the task's error shows both (`stops.py`).
        """
        try:
            yield
        except Divergence as divergence:
            fails_task = not divergence.is_accepted
            if fails_task and self._repairs is not None:
                unreached = self._repairs.unanswered(action)
                if unreached:
                    divergence.conflict = self._repairs.stop_before(action, unreached).conflict
            raise
