"""Replays a step whose function has caught its cancellation, and has returned or raised something else.

Suppose that a step streams an answer under `asyncio.timeout`, and its function catches the cancellation and returns the
text so far. A replay does not call the function. So nothing would catch the cancellation, and the handler would take
another path. Therefore the first run writes a *note*, and in a replay the noted step catches the cancellation in its
function's place.

**Invariant: a replay gives the handler the outcome that it has seen before.** A step must not catch cancellations just
because it has a recorded outcome. A replay runs at another pace, so a cancellation may reach an earlier step of a loop
than it did before, and must still end that loop.

`api.py` is the caller. A *note* is an entry of the task that holds no result, and a step is *noted* if it has this one.
A cancellation that the function does not catch belongs to `caught.py`.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - catches the cancellations of the handler's tasks in a replay
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

from actonce.features.replay.operations import Operation
from actonce.features.replay.parallel.timers import STEP_S_MIN, ResumedTimers
from actonce.features.replay.records import Record
from actonce.features.steps.attempt import Replay
from actonce.features.steps.calls import Call
from actonce.model.run import Run
from actonce.tasks.deadline import AttemptDeadline
from actonce_crdt import Note, pack_value

CAUGHT = "ctx.caught_cancellation "
"""Precedes the step's label in the subject of a `Note.ENDED`."""

_Result = TypeVar("_Result")


class CaughtCancellations:
    """The cancellations that the steps of one run catch. Used on the handler loop."""

    def __init__(self, *, run: Run, deadline: AttemptDeadline, replay: Replay, timers: ResumedTimers) -> None:
        self._run = run
        self._deadline = deadline
        self._replay = replay
        self._timers = timers

    def note(self, operation: Operation) -> None:
        """Record that the step's function has ended with an outcome, although its asyncio task was cancelled."""
        replay = self._replay
        # The note holds how long the step has lasted, and how long the run.
        lasted_s = [replay.now() - operation.started_s, replay.now() - replay.started_s]
        replay.note(Note.ENDED, CAUGHT + operation.id, pack_value(lasted_s))

    def is_noted(self, record: Record | None) -> bool:
        """Return whether the record's outcome follows a caught cancellation.

        A note from before the step last ran is void.
        """
        history = self._replay.history
        if record is None:
            return False
        noted_at = history.ended.get(CAUGHT + record.id)
        return noted_at is not None and noted_at > record.ran and record.id in history.recorded.outcomes

    def may_be_noted(self, operation: Operation) -> bool:
        """Whether a step has a noted record, or has not found its record yet and could take a noted one."""
        if operation.record is not None:
            return self.is_noted(operation.record)
        history = self._replay.history
        subjects = (subject for subject in history.cancelled_after_s if subject.startswith(CAUGHT))
        records = (history.records.get(subject.removeprefix(CAUGHT)) for subject in subjects)
        unused = (record for record in records if record in self._replay.matcher.unused)
        return any(record.group == operation.group and self.is_noted(record) for record in unused)

    async def catching(self, step: Call, begin: Callable[[], Awaitable[_Result]]) -> _Result:
        """Await `begin()`, and begin again whenever the handler cancels it. The end of the attempt is not caught."""
        while True:
            try:
                return await begin()
            except asyncio.CancelledError as error:
                scope = self._deadline.scope
                is_attempt_over = self._run.revoked or (scope is not None and scope.cancel_called)
                if is_attempt_over:
                    raise
                step.cancellation = error

    async def await_again(self, step: Call) -> None:
        """Wait for a noted cancellation, which would otherwise hit the code after the step.

        The handler may no longer cancel the step. So this never takes much longer than the step itself has taken.
        """
        await self.catching(step, partial(self._wait, step))

    async def _wait(self, step: Call) -> None:
        """Sleep until the cancellation comes, unless the step has already caught it."""
        if step.cancellation is not None:
            return
        replay = self._replay
        operation = step.operation
        ended = replay.history.end_of(step.label)
        lasted_s, _ = replay.history.cancelled_after_s[CAUGHT + step.label]
        with replay.ticket(operation, ended), self._deadline.waiting():  # later outcomes stay behind this one
            await self._timers.expire(step.label, operation.task, lasted_s, ended)
            # Only a time limit can cancel a step that runs alone. That has now expired, unless a worker process has it.
            is_imminent = operation.is_alone and step.relayed is None
            await asyncio.sleep(STEP_S_MIN if is_imminent else lasted_s + STEP_S_MIN)
