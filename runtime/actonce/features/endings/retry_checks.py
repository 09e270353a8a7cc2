"""Refuses an operator's retry of a task if its ending has undone something that the retry would take for done.

A retry replays what the task has recorded. Suppose that a task books a flight and then fails, and that its failure hook
cancels the booking. The retry would find the booking recorded, skip it, and confirm a trip without a flight. Likewise
it would not start a child again that was cancelled with the task.

**Invariant: such a retry needs the operator's `--accept-differences`.** Each error names that cure.
"""

from __future__ import annotations

from actonce.core.errors import WrongState
from actonce.features.endings.hook_ids import hook_of
from actonce.features.replay.spawns import children_of
from actonce.features.steps.rewinds import RewindRequest, history_of
from actonce.features.steps.stops import command
from actonce.storage.ledger import Ledger
from actonce.tasks.cancellations import cancels_children
from actonce_crdt import TaskState


def check_not_undone(ledger: Ledger, task: str) -> None:
    """Check that a failed task's hook has undone nothing that a retry would take for finished.

    Raises:
        WrongState: the hook has made a side effect, or is still open and may make one.
    """
    hook = hook_of(ledger.task(task))
    hook_state = ledger.task(hook)
    if hook_state.task is None:
        return
    forced_retry = _forced_retry(task)
    if history_of(ledger, hook).has_acted():
        why = "has acted"
        cure = f"`{forced_retry}` retries it all the same. Add --repeat ID for each side effect to make again"
    elif hook_state.done is None:
        why = "has not finished"
        cure = f"Wait for the hook, or retry the task all the same with `{forced_retry}`"
    else:
        return
    raise WrongState(
        f"the failure hook of task {task!r} {why} ({hook}), and a retry would not know what that undoes. {cure}"
    )


def check_children_not_cancelled(ledger: Ledger, task: str) -> None:
    """Check that no child has ended with a cancelled task, whose retry would take that child for submitted.

    Raises:
        WrongState: such a child was neither retried nor dropped since.
    """
    parent = ledger.task(task)
    if parent.done is None or not cancels_children(parent):
        return
    for child in children_of(ledger.view_of(task), task):
        state = ledger.task(child)
        # A child that was cancelled earlier has not ended because of its parent's outcome.
        was_cancelled_after_parent = state.cancel is not None and state.cancel.stamp > parent.done.stamp
        needs_decision = state.done is None or state.done.how == "cancelled"
        if is_attached_to_parent(state) and was_cancelled_after_parent and needs_decision:
            raise WrongState(
                f"task {task!r} was cancelled with its child {child!r}, which a retry would not start again. "
                f"Retry or drop that child first, or retry the task without it with `{_forced_retry(task)}`"
            )


def is_attached_to_parent(state: TaskState) -> bool:
    """Whether a task is cancelled when its parent is. An operator's retry detaches it."""
    return state.policy is not None and state.policy.with_parent and state.reopen is None


def _forced_retry(task: str) -> str:
    """Return the command that retries a task in spite of these checks."""
    return command(task, RewindRequest(accept_differences=True))
