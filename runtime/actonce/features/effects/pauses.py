"""The engine side of `on_doubt="pause"`: unloads a handler whose action is in doubt, and replays it later.

A paused task keeps its claim, as between two attempts, and holds no worker slot and no thread. Only its open doubt is
replicated. After a takeover the new owner replays the handler, comes to that doubt, and pauses in turn.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from actonce.core.world import World
from actonce.features.effects.doubts import error_of
from actonce.features.effects.outbox import Outbox, is_open, note_on, round_of
from actonce.features.replay.recorded import FAILED_CALL
from actonce.features.steps.service import Steps
from actonce.model.run import Gate, Run
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.alarms import Alarms
from actonce.tasks.executor import ERROR_CHARS_MAX, Executor
from actonce_crdt import HISTORY_VERSION, Note, pack_value, read_note, stamp_wall_s, unpack_value

log = logging.getLogger("actonce.handlers")

FAILED_CALLS_MAX = 10
POLL_S_MIN = 1.0
POLL_S_MAX = 300.0
REPLAYS_MAX = 3
"""A handler that cancels a finished action in so many replays does not want its result, as after losing a race."""


def backoff_s(age_s: float) -> float:
    """The time until a service is asked again about a doubt of this age."""
    return min(max(age_s / 4, POLL_S_MIN), POLL_S_MAX)


def _next_failure(run: Run, key: str) -> str:
    return f"{run.attempt} {run.failed_actions.get(key, 0)} {key}"


class Ending(NamedTuple):
    """How the call of an action that has not happened has ended."""

    error: str
    """Empty if it was cancelled."""
    outage_wait_s: float | None
    run_s: float
    """How long its run had lasted."""


@dataclass(slots=True)
class _Paused:
    """A task that was paused here. It is kept over its replays."""

    run: Run
    due: float = math.inf
    keys: set[str] = field(default_factory=set)
    cancellations: Counter[str] = field(default_factory=Counter)


class Pauses:
    """The paused tasks of one replica."""

    def __init__(
        self, *, world: World, ledger: Ledger, gate: Gate, outbox: Outbox, executor: Executor, steps: Steps
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._gate = gate
        self._outbox = outbox
        self._executor = executor
        self._steps = steps
        self.tasks: dict[str, _Paused] = {}
        self._alarms = Alarms[str]()

    def pause(
        self, run: Run, key: str, wait_s: float, *, error: str = "", backs_off: bool = False, polls: bool = False
    ) -> None:
        """List a doubt, and unload its handler until the doubt is resolved or `wait_s` has passed.

        Args:
            error: what has just failed. It implies `backs_off`.
            backs_off: wait at least for `backoff_s`.
            polls: look the effect up at doubling intervals meanwhile.
        """
        effect = self._ledger.state.effects.get(key)
        if effect is None or effect.intent is None:
            return self.unload(run, 0.0)
        if run.revoked and not self._executor.is_paused(run):
            return self.resume(run.task)  # a later run may be waiting for this call to end
        if error and not (is_open(effect) and error_of(self._ledger, key)):
            self.note_error(run, key, error)
        if not self._outbox.is_answered(key):
            self._outbox.opened(run, key)
        age_s = self._world.wall() - stamp_wall_s(effect.intent.stamp)
        if polls:
            wait_s = min(wait_s, max(age_s, POLL_S_MIN))
        if error or backs_off:
            wait_s = max(wait_s, backoff_s(age_s))
        self.unload(run, wait_s if is_open(self._ledger.state.effects[key]) else 0.0)
        self.tasks[run.task].keys.add(key)

    def note_error(self, run: Run, key: str, error: str) -> None:
        """Tell the operator why an effect is in doubt."""
        if self._ledger.mesh_version >= HISTORY_VERSION:
            self._steps.write_outside_note(run.task, Note.DOUBTED, key, pack_value(error[:ERROR_CHARS_MAX]))

    def note_failed_call(self, run: Run, key: str, error: str) -> None:
        """Keep the error of one call of a function for `explain`, in any mode."""
        if not run.revoked:
            subject = FAILED_CALL + key
            count = sum(read_note(step)[1] == subject for step in self._ledger.state.steps_of(run.task))
            if count < FAILED_CALLS_MAX:
                self.note_error(run, subject, error)

    def note_result_taken(self, run: Run, key: str) -> None:
        """Tell the replica at which an operator waits that the supplied result fits: see `supplied.is_unchecked`."""
        if self._is_running(run):
            subject = round_of(key, self._ledger.state.effects[key])
            if note_on(self._ledger, run.task, Note.DOUBTED, subject) is None:
                self.note_error(run, subject, "")

    def timed_out(self, run: Run) -> None:
        """Name the attempt's timeout as the cause of the doubts that it leaves."""
        state = self._ledger.state
        why = f"its task timed out after {run.spec.timeout_s:g} s: if the call needs longer, raise the task's timeout="
        for key in state.effects_of(run.task):
            has_cause = is_open(state.effects[key]) and error_of(self._ledger, key)
            if self._outbox.may_have_left(run, key) and not has_cause:
                self.note_error(run, key, why)
                self.note_error(run, FAILED_CALL + key, why)

    def unload(self, run: Run, wait_s: float) -> None:
        """Stop a handler, and replay it after `wait_s`, or sooner if another of its actions asks for that."""
        if not run.revoked:
            earlier = self.tasks.get(run.task) or _Paused(run)
            self.tasks[run.task] = _Paused(run, cancellations=earlier.cancellations)
            self._alarms.discard(run.task)
            self._executor.pause(run)
        elif not self._executor.is_paused(run):
            return
        paused = self.tasks[run.task]
        paused.due = min(paused.due, self._world.now() + wait_s)
        if paused.due < math.inf:
            self._alarms.put(run.task, math.ceil(paused.due * 1000))

    def resume(self, task: str) -> None:
        """Replay the handler of a task at the next tick, if it is paused."""
        if task in self.tasks:
            self.unload(self.tasks[task].run, 0.0)

    def cancelled(self, run: Run, key: str) -> None:
        """Unload the handler if the action that was cancelled may have happened. "" is an action without a key yet."""
        outbox = self._outbox
        if not self._is_running(run) or self.recorded_failure(run, key) is not None:
            return
        if self._has_happened(key) or outbox.may_have_left(run, key) or (not key and run.effects):
            self.abandoned(run, key)
        elif outbox.resolution(key) not in ("skipped", "refused"):
            outbox.deferred(run, key)

    def abandoned(self, run: Run, key: str) -> None:
        """Replay a handler that has stopped waiting for an action, so that it gets the outcome after all."""
        if not self._is_running(run):
            return
        count = self.tasks[run.task].cancellations[key] if run.task in self.tasks else 0
        is_cut_off = not self._gate.is_open(run)
        if self._outbox.may_have_left(run, key):
            self.pause(run, key, 0.0, backs_off=True)
        elif count < REPLAYS_MAX or is_cut_off:
            self.unload(run, count**2 * POLL_S_MIN)
            self.tasks[run.task].cancellations[key] += not is_cut_off
        elif self._has_happened(key):
            text = f"it has gone on after cancelling {key}, which has happened all the same"
            if note_on(self._ledger, run.task, Note.DIFFERENCE, text) is None:
                log.warning("task %s: %s", run.task, text)
                self._steps.report(run, text)

    def _is_running(self, run: Run) -> bool:
        """False for a dry run too."""
        return not run.revoked and self._executor.running.get(run.task) is run

    def failed(self, run: Run, key: str, ending: Ending) -> None:
        """Record that a step goes on without an action. A replay must not make it beside what the step did instead."""
        subject = _next_failure(run, key)
        run.failed_actions[key] = run.failed_actions.get(key, 0) + 1
        if self._is_running(run) and note_on(self._ledger, run.task, Note.FAILED, subject) is None:
            self._steps.write_note(run, Note.FAILED, subject, pack_value(list(ending)))

    def recorded_failure(self, run: Run, key: str) -> Ending | None:
        """Return how this call of an action has ended in an earlier run, if the action was not sent since."""
        if self._has_happened(key) or self._outbox.resolution(key) in ("open", "sending"):
            return None
        packed = note_on(self._ledger, run.task, Note.FAILED, _next_failure(run, key))
        values: Any = packed and unpack_value(packed)
        return Ending(*values) if values else None

    def _has_happened(self, key: str) -> bool:
        return self._outbox.has_receipt(key) or self._outbox.resolution(key) == "posted"

    def absent(self, run: Run, key: str) -> None:
        """Record that the service has not performed the effect, which allows one more request."""
        if not run.revoked and not self._outbox.is_answered(key):
            self._outbox.allow_resend(run, key)

    def due_in_s(self, task: str) -> float | None:
        """The time until a paused task is replayed, which is infinite if it needs an operator. None for any other."""
        paused = self.tasks.get(task)
        if paused is None or not self._executor.is_paused(paused.run):
            return None
        return paused.due - self._world.now()

    def changed(self, keys: Iterable[str]) -> None:
        """Resume the tasks whose doubts these entries resolve, and forget those that have ended."""
        effects = self._ledger.state.effects
        for key in keys:
            intent = effects[key].intent if key in effects else None
            task = key if intent is None else intent.task
            if task not in self.tasks:
                continue
            if self._executor.is_paused(self.tasks[task].run):
                if not all(is_open(effects.get(one)) for one in self.tasks[task].keys):
                    self.resume(task)
            elif not self._executor.has(task) or self._ledger.task(task).done is not None:
                del self.tasks[task]

    def tick(self) -> None:
        """Replay the handlers that are due."""
        if self.tasks:
            for task in self._alarms.pop_due(self._world.now() * 1000):
                if task in self.tasks:
                    self._executor.resume(self.tasks[task].run)
