"""Notices a write to memory that a replay would lose, because it came from a thread that a step has started.

The thread of a pool does not know in which step it runs, so the runtime cannot tell whether its write belongs to a step
or to the handler. If it belongs to a step, a replay skips it together with the step's function. So each such write is
noted for all steps that are running. A replay that ends without a write to the same name fails with `StepsChanged`.

`features/memory/transaction.py` calls `check` before such a write, and `engine/handler/conclusion.py` calls
`check_none_lost`.
"""

from __future__ import annotations

import threading  # noqa: TID251 - asks in which thread a write is made

from actonce.features.replay.operations import Divergence
from actonce.features.steps.attempt import Replay
from actonce.features.steps.calls import OpenCalls, origin
from actonce.model.run import Run
from actonce_crdt import Note, pack_value


class ThreadWrites:
    """The writes that unknown threads make during one run of a handler."""

    def __init__(self, *, run: Run, calls: OpenCalls, replay: Replay) -> None:
        self._run = run
        self._calls = calls
        self._replay = replay
        self.own_threads: set[int] = set()
        """The ids of the threads that have made steps, and so belong to the handler."""
        self._noted: set[tuple[str, str]] = set()
        """The label of the step and the name in memory, for each note that this run has written."""

    def check(self, name: str) -> None:
        """Note that the current thread is about to write to this name in memory, unless it is the handler's own."""
        thread = threading.current_thread()
        if origin.get() is None and thread.ident in self.own_threads:
            return
        for step in self._calls.all():
            if step.is_running and (step.label, name) not in self._noted:
                self._noted.add((step.label, name))
                self._replay.note(Note.THREAD_WROTE, step.label, pack_value(name))

    def check_none_lost(self) -> None:
        """Check, when the handler has returned, that the run has made every noted write.

        Raises:
            Divergence: a step was replayed, and a write that came with it did not come again.
        """
        history = self._replay.history
        for label, name in history.thread_writes:
            if label in history.recorded.results and all(write.name != name for write in self._run.writes):
                raise Divergence(
                    f"a thread wrote {name!r} to memory while step {label!r} ran, and the step does not run again: "
                    "return the value from the step, and write it after"
                )
