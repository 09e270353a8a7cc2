"""Counts of tasks and effects by state.

Most are done or posted, there may be a million of each, and queries run on the engine thread. So only the rest are
classified one by one. Archived tasks are counted by the archive's totals.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from actonce.engine.status.states import ARCHIVED_STATES, archived_effect_state, archived_was_doubt, was_doubt
from actonce.storage.ledger import Ledger
from actonce_crdt import EffectState, TaskState


def tasks(ledger: Ledger, state_of: Callable[[str, TaskState], str]) -> Counter[str]:
    """Count by `state_of`, which must return "done" for a task that has a result."""
    known = ledger.state.tasks
    others = [(task, one) for task, one in known.items() if one.done is None or one.done.how or not one.done.ok]
    found = Counter(state_of(task, one) for task, one in others)
    found["done"] += len(known) - len(others)
    archived = Counter(ledger.archive.head.rows)
    archived -= Counter((row.kind, row.state) for row in ledger.residency.rows.values())
    for (_, label), count in archived.items():
        if label in ARCHIVED_STATES:
            found[ARCHIVED_STATES[label]] += count
    return found


def effects(ledger: Ledger, state_of: Callable[[EffectState], str]) -> Counter[str]:
    """Count by `state_of`, which must return "posted" for an effect with a receipt. All others are under way or were
    in doubt.
    """
    state = ledger.state
    others = state.effects.keys() & {*state.disputes.unanswered, *state.disputes.disputed}
    found = Counter(state_of(state.effects[key]) for key in others)
    found["posted"] += len(state.effects) - len(others)
    for label, count in _archived_effects(ledger).items():
        found[archived_effect_state(label)] += count
    return found


def doubts(ledger: Ledger) -> int:
    """The number of effects that were ever in doubt."""
    state = ledger.state
    resident = sum(was_doubt(state.effects[key]) for key in state.disputes.disputed if key in state.effects)
    return resident + sum(count for label, count in _archived_effects(ledger).items() if archived_was_doubt(label))


def _archived_effects(ledger: Ledger) -> Counter[str]:
    """The effects of the tasks that are not resident, by their label in `ArchiveRow.effects`."""
    rows = ledger.residency.rows.values()
    resident = Counter(label for row in rows if row.effects for label in row.effects.split(","))
    return Counter(ledger.archive.head.effects) - resident
