"""Counts of tasks and effects by state.

Most are done or posted, there may be a million of each, and queries run on the engine thread. So only the rest are
classified one by one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

from actonce_crdt import EffectState, State, TaskState


def tasks(known: Mapping[str, TaskState], state_of: Callable[[str, TaskState], str]) -> Counter[str]:
    """Count by `state_of`, which must return "done" for a task that has a result."""
    others = [(task, one) for task, one in known.items() if one.done is None or one.done.how or not one.done.ok]
    found = Counter(state_of(task, one) for task, one in others)
    found["done"] += len(known) - len(others)
    return found


def effects(state: State, state_of: Callable[[EffectState], str]) -> Counter[str]:
    """Count by `state_of`, which must return "posted" for an effect with a receipt. All others are under way or were
    in doubt.
    """
    others = state.effects.keys() & {*state.disputes.unanswered, *state.disputes.disputed}
    found = Counter(state_of(state.effects[key]) for key in others)
    found["posted"] += len(state.effects) - len(others)
    return found
