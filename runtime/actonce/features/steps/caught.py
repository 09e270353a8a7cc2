"""Records the errors and cancellations of a handler's calls, and raises them again in a replay.

Suppose that a handler catches the error of a step "charge", and mails an apology. If a replay called that step again
and it succeeded, the handler would take another path, and the customer would have both the apology and the charge.

**Invariant: once the handler has gone on after an error or a cancellation, a replay gets the same one.**

An error that ends the attempt is different, since the retry should make that call again. Such an error is *released*.
`service.py` says when errors are written, and "Caught errors" in `runtime/docs/internals/replay.md` lists all cases.

`api.py` reports each error here, and `Context` reports the one that ends the attempt. A *run* is one call of the
handler, and a call's *label* is its id within the task. `errors.py` turns an error into data and back.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - records the cancellations of the handler's tasks
import math
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from actonce.core.thread_bridge import ThreadBridge
from actonce.features.replay.matching import CURE
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.parallel.branches import GRACE_S
from actonce.features.replay.parallel.timers import ResumedTimers
from actonce.features.replay.recorded import CANCELLED, RELEASED
from actonce.features.steps.attempt import Replay
from actonce.features.steps.errors import is_control, pack_error, rebuild_error, related
from actonce.features.steps.holding import Parked
from actonce.features.steps.service import Steps
from actonce.model.outages import CAUGHT_STEPS_MAX
from actonce.model.run import Run
from actonce.tasks.deadline import AttemptDeadline
from actonce_crdt import Note, pack_value


class _Raised(NamedTuple):
    """An error that a call has raised."""

    error: BaseException
    if_uncaught: Callable[[], None]
    """What the engine does if the error ends the attempt."""
    commitments: int
    """How many effects, children, cancellations and questions the run had come to when it was raised."""


class CaughtErrors:
    """The errors of one run's calls, each under the label of its call."""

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
        """
        Args:
            bridge: reaches the engine thread, where `steps` writes the errors.
            deadline: the attempt's timeout. A cancellation by that is not the handler's own, and is not replayed.
            replay: has the recorded errors, and delivers each in its recorded order.
            timers: moves the handler's own time limits forward, so that they cancel a call again.
        """
        self._bridge = bridge
        self._steps = steps
        self._run = run
        self._deadline = deadline
        self._replay = replay
        self._timers = timers
        self.home = str(getattr(run.spec.handler, "__module__", ""))
        """The name of the handler's module."""
        self.has_new = False
        """Whether a call has raised since the last operation began."""
        self._actions_before: dict[str, int] = {}
        """By the label of a failed call, how many posts, effects and children the run had come to by then."""
        self._labels: dict[int, str] = {}
        """By the `id()` of an error, the label of its call. `_errors` keeps the errors alive, so no id is reused."""
        self._errors: list[_Raised] = []

    def raised(self, operation: Operation, label: str, before: str, error: BaseException) -> None:
        """Note that a call ends with this error, which is recorded if the handler goes on. Any thread.

        Args:
            before: the call's fingerprint, as in `Call.before`.
        """
        if isinstance(error, GeneratorExit):  # the coroutine is being collected, perhaps on the engine thread
            return
        replay = self._replay
        if replay.divergence is not None:  # the history must still fit the code that wrote it
            return
        is_attempt_over = self._deadline.scope is not None and self._deadline.scope.cancel_called
        if isinstance(error, asyncio.CancelledError) and not is_attempt_over:  # the handler's own code has cancelled it
            before = CANCELLED
            # From these two durations, `_park` knows how long to wait for the same cancellation.
            lasted_s = [replay.now() - operation.started_s, replay.now() - replay.started_s]
            replay.note(Note.ENDED, label, pack_value(lasted_s))
        # A cancellation, or an error about the replica or a misuse, is never raised from a record.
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
            # Without one of the error's attributes, the handler may take another path. So the later records become
            # *provisional*: they are used where they fit, and are no reason to fail where they do not.
            if not rebuilt.is_complete:
                history.distrust(label)
            if rebuilt.is_catchable:  # otherwise the call runs again
                await self._replay.deliver_recorded(operation, history.end_of(label))
                self.release_if_uncaught(rebuilt.error, label)
                raise rebuilt.error

    async def _park(self, operation: Operation, label: str) -> None:
        """Wait for the handler to cancel a call again, as it has in an earlier run. The call's function is not called.

        If no cancellation comes in time, this returns and the call runs again, provided that an operator's retry
        allows that. Otherwise it raises `StepsChanged`.
        """
        replay = self._replay
        history = replay.history
        lasted_s, run_s = history.cancelled_after_s.get(label, (0.0, 0.0))
        replay.parked[operation] = Parked(history.end_of(label), due_s=operation.started_s + lasted_s)
        try:
            with self._deadline.waiting():
                await replay.deliver_recorded(operation, history.end_of(label))
                next_timer_s = await self._timers.expire(label, operation.task, lasted_s, history.end_of(label))
                if next_timer_s == math.inf:  # the handler has no time limit around the call
                    next_timer_s = 0.0
                await asyncio.sleep(max(run_s, next_timer_s) + GRACE_S)
        except asyncio.CancelledError as error:
            operation.is_cancelled_again = True
            replay.delivered(operation)
            self.release_if_uncaught(error, label)
            raise
        finally:
            del replay.parked[operation]
            replay.order.settle()  # later outcomes have waited for this, and follow once the handler has reacted

        cancelled_in_epoch, _ = history.end_of(label)
        # Without the note on its timing, the wait above may have been too short, so the handler is not to blame.
        has_timing = label in history.cancelled_after_s
        is_waived = cancelled_in_epoch <= replay.waived_epoch
        if has_timing and not is_waived:
            with replay.checking():
                raise Divergence(f"the handler has cancelled {operation.id!r} before, and no longer does: {CURE}")
        history.distrust(label)  # the later records become provisional

    def release_if_uncaught(self, error: BaseException, label: str) -> None:
        """Have the call run again if this error, or one that was raised from it, ends the attempt."""
        self._actions_before[label] = self._replay.actions
        self._labels[id(error)] = label
        self.if_uncaught(error, partial(self._steps.release, self._run, label))

    def if_uncaught(self, error: BaseException, action: Callable[[], None]) -> None:
        """Run `action` on the engine if this error, or one raised from it, ends the attempt."""
        self._errors.append(_Raised(error, action, self._replay.commitments))

    def attempt_failed(self, error: BaseException) -> None:
        """The handler has raised this error. Release the errors of the calls that have caused it."""
        if self._replay.divergence is not None:
            return
        # A *stated* cause is the error itself, a member of its group, or what it was raised `from`. The other causes
        # were only being handled when it was raised.
        cause_ids = {id(cause) for cause in related(error, implicit=True)}
        causes = [raised for raised in self._errors if id(raised.error) in cause_ids]
        stated_ids = {id(cause) for cause in related(error, implicit=False)}
        if causes:
            self._keep_errors_acted_on()
        self._name_failed_calls(stated_ids)
        self._release(causes, stated_ids)

    def _keep_errors_acted_on(self) -> None:
        """Have the retry get those errors again after which the handler has made a post, an effect or a child.

        Suppose that it has caught the error of A and posted "Sorry", and that B has then failed. The retry is for B.
        """
        acted_on = [label for label, count in self._actions_before.items() if count < self._replay.actions]
        self._bridge.tell(partial(self._steps.keep, self._run, acted_on))

    def _name_failed_calls(self, stated_ids: set[int]) -> None:
        """Note in the `Run` which call has ended the attempt, and which others have failed before."""
        failed_labels = [label for error_id, label in self._labels.items() if error_id in stated_ids]
        if failed_labels:
            self._run.failed_step = failed_labels[0]
        caught_labels = [label for label in self._labels.values() if label != self._run.failed_step]
        self._run.caught_steps = tuple(caught_labels[-CAUGHT_STEPS_MAX:])

    def _release(self, causes: list[_Raised], stated_ids: set[int]) -> None:
        """Have the retry make the calls again whose errors have ended the attempt."""
        latest_commitments = max((cause.commitments for cause in causes), default=0)
        for cause in causes:
            # Suppose that a card payment has failed, and that its `except` block has sent an invoice before another
            # call failed. The retry must get the card's error again, or the customer would pay in both ways.
            has_led_to_fallback = cause.commitments < latest_commitments
            if id(cause.error) in stated_ids or not has_led_to_fallback:
                self._bridge.tell(cause.if_uncaught)
