"""The time limit of one attempt of a handler, which counts only the time in which the handler can work.

The deadline stands still while the handler waits for other tasks, an operator, a quota, a sink's backoff or its gate,
or until an earlier request can no longer arrive.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext

import anyio

from actonce.core.blocks import contextmanager
from actonce.model.run import Gate, Run

SLOT_KEPT_S = 5.0
"""A handler releases its worker slot after waiting this long for a quota or a sink.

The wait may last hours and must not block other kinds of task.
"""


class AttemptDeadline:
    """The deadline of one attempt. Used on the handler loop."""

    def __init__(self) -> None:
        self.scope: anyio.CancelScope | None = None
        """The scope that cancels the handler at the deadline."""
        self._waiting = 0
        """The number of `waiting` blocks that are open."""
        self._left_s = math.inf
        """The time that was left when the first of those began."""

    def left_s(self) -> float:
        """Return how long the attempt may still work."""
        if self.scope is None or self._waiting:
            return self._left_s
        return self.scope.deadline - anyio.current_time()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Pause the deadline for this block. Overlapping pauses count once."""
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
        """Pause the deadline during replication if the kind is guarded or the gate is closed, when it can take long.

        Any other round trip counts against the deadline.
        """
        if run.spec.guard == "available" and gate.is_open(run):
            return nullcontext()
        return self.waiting()
