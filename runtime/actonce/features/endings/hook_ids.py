"""Names the task that runs a failure hook.

**Invariant: the id depends only on the failed task and its latest retry.** So if two replicas each record the failure,
as in a partition, they submit the same hook. A task that an operator retries, and that fails again, gets a new one.
"""

from __future__ import annotations

from actonce.model.failures import HOOK
from actonce.tasks.children import child_key
from actonce.tasks.intake.inbox import task_id
from actonce_crdt import TaskState


def hook_of(state: TaskState) -> str:
    """Return the id of the hook for a failure since the task's latest retry, whether or not that hook exists."""
    assert state.task is not None
    retry_epoch = state.reopen.epoch if state.reopen is not None else 0
    return task_id(HOOK + state.task.kind, child_key(state.task.key, str(retry_epoch)))
