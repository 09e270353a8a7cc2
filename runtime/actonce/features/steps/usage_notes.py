"""Holds back the note on a model call's tokens, so that it is written together with the result of the call's step.

Writing the note at once would cost another turn of the engine thread for each model call.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from actonce.core.thread_bridge import ThreadBridge
from actonce.features.steps.service import Steps
from actonce.model.run import Run
from actonce_crdt import Note

Reply = Callable[[], None]


class UsageNotes:
    """The notes on token usage of one run. Any thread may add one, and the engine writes them.

    At most one note is held, so a step that makes many calls loses only one in a crash.
    """

    def __init__(self, bridge: ThreadBridge, steps: Steps, run: Run) -> None:
        self._bridge = bridge
        self._steps = steps
        self._run = run
        self.held: deque[bytes] = deque()

    def add(self, packed: bytes, *, is_in_step: bool) -> None:
        """Write a note. One from within a step is held, so that step must end with `write_before` or `flush`."""
        is_first = not self.held
        self.held.append(packed)
        if not (is_in_step and is_first):
            self.flush()

    def flush(self) -> None:
        """Have the engine write what is held."""
        self._bridge.tell(self._write)

    def write_before(self, finish: Callable[[Reply], None], reply: Reply) -> None:
        """On the engine: write what is held, and then a step's result."""
        self._write()
        finish(reply)

    def _write(self) -> None:
        while self.held:
            self._steps.write_note(self._run, Note.CALL_ENDED, "model", self.held.popleft())
