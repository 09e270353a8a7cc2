"""Decides whether a claimed task gets its outcome without another attempt.

For example, a task that was cancelled while it waited in the queue must end as cancelled, and its handler must not run.
The executor asks before every attempt. The rules are tried in the order of `Verdicts.before_attempt`, and the first one
that applies gives the verdict. All of this runs on the engine thread, and writes nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from actonce.core.events import Port
from actonce.model.agent import TaskSpec
from actonce.model.failures import DEADLINE_PASSED, is_hook, is_success_or_merged
from actonce.model.outages import error_of
from actonce.storage.ledger import Ledger
from actonce.tasks.finished import Finished
from actonce.tasks.poison.deaths import Poison
from actonce.tasks.poison.engine_stalls import EngineStalls
from actonce.tasks.readiness import failed_before
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import Task, TaskState, is_diagnostic, pack_value


class Verdict(NamedTuple):
    """An outcome that no handler has produced."""

    finished: Finished
    how: str = ""
    """Stored as `Done.how`. It is empty for an ordinary failure."""


class Verdicts:
    """The rules that end a task instead of attempting it."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        turns: TurnQueues,
        poison: Poison,
        stalls: EngineStalls,
        is_withdrawn: Port[Callable[[str], bool]],
        is_overdue: Port[Callable[[TaskState], bool]],
    ) -> None:
        self._ledger = ledger
        self._turns = turns
        self._poison = poison
        self._stalls = stalls
        self._is_withdrawn = is_withdrawn
        self._is_overdue = is_overdue

    def before_attempt(self, state: TaskState, spec: TaskSpec, epoch: int, counted_attempts: int) -> Verdict | None:
        """Return the task's outcome if it must not be attempted under the claim of this epoch, and otherwise None."""
        task = state.task
        assert task is not None
        # An overdue task may be claimed before its cancellation is written, as after a downtime. It must not act.
        if state.cancel is not None or (spec.deadline_s is not None and self._is_overdue.get()(state)):
            return self.cancellation(state)

        # A task can lose its purpose: its schedule was deleted, or it is the failure handler of a task that has
        # succeeded after all.
        is_withdrawn = self._is_withdrawn.get()(task.key)
        if is_withdrawn or (is_hook(spec.kind) and is_success_or_merged(self._ledger.task(task.parent).done)):
            verdict = self._needless(state, task, is_withdrawn=is_withdrawn)
            if verdict is not None:
                return verdict

        failed_predecessor = failed_before(task, self._ledger.task)
        if failed_predecessor is not None:
            return Verdict(Finished.failure(f"{failed_predecessor}, which it comes after, failed"))

        # A poison task is set aside, so that it cannot kill or freeze one replica after another.
        poison_reason = self._poison.verdict(task.key, state)
        if poison_reason is None:
            poison_reason = self._stalls.verdict(task.key, state, epoch)
        if poison_reason is not None:
            return Verdict(Finished.failure(poison_reason), how="aside")

        # The previous owner has used the last retry, and died before it could write the outcome.
        if counted_attempts > spec.retries:
            return Verdict(Finished.failure(error_of(state.tries)))
        return None

    def _needless(self, state: TaskState, task: Task, *, is_withdrawn: bool) -> Verdict | None:
        """End a task that has lost its purpose. A failure handler that has begun to act is allowed to finish."""
        steps = self._ledger.state.steps_of(task.key)
        has_acted = not all(map(is_diagnostic, steps)) or self._ledger.state.effects_of(task.key)
        # An operator's retry voids every skip, so a retried task is cancelled instead.
        if not has_acted and state.reopen is None:
            return Verdict(Finished(pack_value(None)), how="skipped")
        if is_withdrawn:
            return Verdict(Finished.failure("its schedule was deleted"), how="cancelled")
        if not has_acted:
            return Verdict(Finished.failure(f"{task.parent} has succeeded since"), how="cancelled")
        return None

    def cancellation(self, state: TaskState) -> Verdict:
        """Return the outcome of a cancelled task. It counts as interrupted if a later turn has caused that."""
        interrupter = self._turns.interrupter_of(state)
        if interrupter is not None:
            return Verdict(Finished.failure(f"it was interrupted by {interrupter}"), how="interrupted")
        if self._is_overdue.get()(state):
            return Verdict(Finished.failure(DEADLINE_PASSED), how="cancelled")
        ends_with_parent = state.policy is not None and state.policy.with_parent and state.reopen is None
        if state.task is not None and ends_with_parent:
            parent = self._ledger.task(state.task.parent).done
            if parent is not None and parent.how == "interrupted":
                return Verdict(Finished.failure(f"it was interrupted with {parent.key}"), how="interrupted")
        return Verdict(Finished.failure("it was cancelled"), how="cancelled")
