"""The time limit of one attempt, which stands still while the handler waits for other tasks, a person, a quota, a sink
that wants to be left alone, its gate, or until an old request cannot arrive any more."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

import anyio

from actonce.model.run import Gate, Run

SLOT_KEPT_S = 5.0
"""Who has waited so long for a quota or a sink holds no slot: it may take hours, which must not stop other kinds of
task."""


class AttemptDeadline:
    """Holds the deadline of an attempt. Over at the hands."""

    def __init__(self) -> None:
        self.scope: anyio.CancelScope | None = None
        self._waiting = 0
        self._left_s = math.inf

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """The deadline moves by as long as this lasts; several at once count once."""
        scope = self.scope
        if scope is None:
            yield
            return
        self._waiting += 1
        if self._waiting == 1:
            self._left_s = scope.deadline - anyio.current_time()
            scope.deadline = math.inf
        try:
            yield
        finally:
            self._waiting -= 1
            if self._waiting == 0:
                scope.deadline = anyio.current_time() + self._left_s

    def for_others(self, gate: Gate, run: Run) -> AbstractContextManager[None]:
        """Until others have read what this run wrote. That takes long where its guard is lost meanwhile, or the gate is
        shut; any other round trip counts."""
        if run.spec.guard == "available" and gate.is_open(run):
            return nullcontext()
        return self.waiting()
