"""Rule 1 for errors and cancellations: once the handler has gone on, a rerun gets them again."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from functools import partial

from actonce.core.thread_bridge import ThreadBridge
from actonce.features.replay.matching import CURE
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.parallel.branches import GRACE_S
from actonce.features.replay.parallel.timers import ResumedTimers
from actonce.features.replay.recorded import CANCELLED, RELEASED
from actonce.features.steps.attempt import Replay
from actonce.features.steps.errors import is_control, pack_error, rebuild_error, related
from actonce.features.steps.service import Steps
from actonce.model.outages import CAUGHT_STEPS_MAX
from actonce.model.run import Run
from actonce.tasks.deadline import AttemptDeadline
from actonce_crdt import Note, pack_value


class CaughtErrors:
    """The errors of one attempt's calls, each under the label of its call."""

    def __init__(
        self,
        *,
        bridge: ThreadBridge,
        steps: Steps,
        run: Run,
        deadline: AttemptDeadline,
        replay: Replay,
        timers: ResumedTimers,
    ) -> None:
        self._bridge = bridge
        self._steps = steps
        self._run = run
        self._deadline = deadline
        self._replay = replay
        self._timers = timers
        self.home = str(getattr(run.spec.handler, "__module__", ""))
        """The name of the handler's module."""
        self.has_new = False
        """A call has raised since the last operation began."""
        self._actions_before: dict[str, int] = {}
        self._labels: dict[int, str] = {}
        """By the id of one of `_errors`, the label of its call."""
        self._errors: list[tuple[BaseException, Callable[[], None], int]] = []
        """Errors that calls raised, what the engine does if one ends the attempt, and `Replay.commitments` by then."""

    def raised(self, operation: Operation, label: str, before: str, error: BaseException) -> None:
        """A call ends with this error, which is recorded if the handler goes on. Any thread."""
        if isinstance(error, GeneratorExit):  # the coroutine is being collected, perhaps on the engine thread
            return
        replay = self._replay
        if replay.divergence is not None:  # the history must still fit the code that wrote it
            return
        is_attempt_over = self._deadline.scope is not None and self._deadline.scope.cancel_called
        if isinstance(error, asyncio.CancelledError) and not is_attempt_over:
            before = CANCELLED
            lasted_s = [replay.now() - operation.started_s, replay.now() - replay.started_s]
            replay.note(Note.ENDED, label, pack_value(lasted_s))
        packed = pack_error(error) if isinstance(error, Exception) and not is_control(error) else RELEASED
        self.has_new = True
        self._bridge.tell(partial(self._steps.raised, self._run, label, before, packed))
        if packed != RELEASED or before == CANCELLED:
            self.release_if_uncaught(error, label)

    async def replay(self, operation: Operation, label: str) -> None:
        """Raise the recorded error of a call, or wait for its cancellation. Return if it has neither."""
        history = self._replay.history
        if label in history.recorded.cancelled:
            await self._park(operation, label)
        outcome = history.recorded.outcomes.get(label)
        if outcome is not None and outcome.raised:
            rebuilt = rebuild_error(outcome.packed, self.home)
            if not rebuilt.is_complete:  # so the handler may take another path
                history.distrust(label)
            if rebuilt.is_catchable:
                await self._replay.deliver_recorded(operation, history.end_of(label))
                self.release_if_uncaught(rebuilt.error, label)
                raise rebuilt.error

    async def _park(self, operation: Operation, label: str) -> None:
        """It does not run again, unless nothing cancels it in time and the policy or an operator allows that."""
        replay = self._replay
        history = replay.history
        lasted_s, run_s = history.cancelled_after_s.get(label, (0.0, 0.0))
        replay.parked[operation] = history.end_of(label)
        try:
            with self._deadline.waiting():
                await replay.deliver_recorded(operation, history.end_of(label))
                left_s = await self._timers.expire(label, operation.task, lasted_s, history.end_of(label))
                await asyncio.sleep(max(run_s, left_s if left_s < math.inf else 0.0) + GRACE_S)
        except asyncio.CancelledError as error:
            operation.is_cancelled_again = True
            replay.delivered(operation)
            self.release_if_uncaught(error, label)
            raise
        finally:
            del replay.parked[operation]
        if label in history.cancelled_after_s and history.end_of(label)[0] > replay.waived_epoch:
            with replay.checking():
                raise Divergence(f"the handler has cancelled {operation.id!r} before, and no longer does: {CURE}")
        history.distrust(label)

    def release_if_uncaught(self, error: BaseException, label: str) -> None:
        """The call runs again if this error, or one raised from it, ends the attempt."""
        self._actions_before[label] = self._replay.actions
        self._labels[id(error)] = label
        self.if_uncaught(error, partial(self._steps.release, self._run, label))

    def if_uncaught(self, error: BaseException, action: Callable[[], None]) -> None:
        """Run `action` on the engine if this error, or one raised from it, ends the attempt."""
        self._errors.append((error, action, self._replay.commitments))

    def attempt_failed(self, error: BaseException) -> None:
        """The handler raised this error."""
        if self._replay.divergence is not None:
            return
        causes = {id(one) for one in related(error, implicit=True)}
        found = [(known, action, count) for known, action, count in self._errors if id(known) in causes]
        if found:  # the retry is for that call, and not for errors on which the handler has acted before
            acted_on = [label for label, count in self._actions_before.items() if count < self._replay.actions]
            self._bridge.tell(partial(self._steps.keep, self._run, acted_on))
        stated = {id(one) for one in related(error, implicit=False)}
        if labels := [label for key, label in self._labels.items() if key in stated]:
            self._run.failed_step = labels[0]
        others = [label for label in self._labels.values() if label != self._run.failed_step]
        self._run.caught_steps = tuple(others[-CAUGHT_STEPS_MAX:])
        latest = max((count for _, _, count in found), default=0)
        for known, action, count in found:
            if id(known) in stated or count == latest:  # else a fallback has acted on it, and then a call has failed
                self._bridge.tell(action)
