"""How many tasks and effects are in which state. Most are done and posted, there may be a million of each, and whoever
looks at a replica asks on the engine's thread: these are not looked at one by one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

from actonce_crdt import EffectState, State, TaskState


def tasks(known: Mapping[str, TaskState], word: Callable[[str, TaskState], str]) -> Counter[str]:
    """By `word`, which says "done" of what has a result."""
    others = [(task, one) for task, one in known.items() if one.done is None or one.done.how or not one.done.ok]
    found = Counter(word(task, one) for task, one in others)
    found["done"] += len(known) - len(others)
    return found


def effects(state: State, word: Callable[[EffectState], str]) -> Counter[str]:
    """By `word`, which says "posted" of what has a receipt. All others are under way, or were in doubt."""
    others = state.effects.keys() & {*state.disputes.unanswered, *state.disputes.disputed}
    found = Counter(word(state.effects[key]) for key in others)
    found["posted"] += len(state.effects) - len(others)
    return found
