"""Counts of tasks and effects by state.

There may be a million of each, and queries run on the engine thread. So resident tasks are counted by the groups of the
census, and archived ones by the archive's totals. Only those that fit no group are classified one by one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from itertools import chain

from actonce.engine.census import Category, Group
from actonce.engine.engine import Engine
from actonce.facade.status.states import (
    ARCHIVED_STATES,
    archived_effect_state,
    archived_was_doubt,
    ended_state,
    is_dead_letter,
    needs_review,
    was_doubt,
)
from actonce.facade.status.steps import Steps, slices
from actonce.features.effects.refusals import Refusals
from actonce.storage.archive_rows import DISMISSED, SKIPPED
from actonce.storage.ledger import Ledger
from actonce_crdt import EffectState, State, TaskState

TASKS_PER_STEP = 8
"""Tasks that one step classifies. Their dependencies may have to be read from the archive."""
CHECKS_PER_STEP = 16
"""The same for effects, and for other checks that read only RAM."""


def tasks(engine: Engine, state_of: Callable[[str, TaskState], str]) -> Steps[Counter[str]]:
    """Count the tasks by state. `state_of` classifies those for which `group_state` has no answer."""
    yield from engine.census.catch_up()
    found = Counter[str]()
    for (_, label), count in archived_tasks(engine.ledger).items():
        if label in ARCHIVED_STATES:
            found[ARCHIVED_STATES[label]] += count
    ungrouped = []
    for group, members in engine.census.groups().items():
        if (name := group_state(engine, group)) is not None:
            found[name] += len(members)
        else:
            ungrouped.append(engine.census.tasks_of(group))
    for batch in slices(chain(*ungrouped), TASKS_PER_STEP):
        found.update(state_of(task, engine.ledger.task(task)) for task in batch if task in engine.ledger.tasks)
        yield
    return found


def group_state(engine: Engine, group: Group) -> str | None:
    """Return the state, from `TASK_STATES`, that all tasks of a group have, or None if they may differ."""
    match group.category:
        case Category.ENDED:
            return ended_state(ok=group.ok, how=group.how)
        case Category.ASLEEP | Category.HELD:
            return "held"
        case Category.QUEUED if engine.controls.held(group.kind):
            return "held"
        case Category.QUEUED if not engine.controls.concerns(group.kind):  # else it depends on each task's owner
            return "open"
    return None


def dead_letters(engine: Engine) -> Counter[tuple[str, str]]:
    """Count the dead letters by kind and state, as far as the census has caught up."""
    ended = Counter[tuple[str, str]]()
    for (kind, label), count in archived_tasks(engine.ledger).items():
        ended[kind, ARCHIVED_STATES.get(label, "")] += count
    for group, members in engine.census.groups().items():
        if group.category is Category.ENDED and group.kind:
            ended[group.kind, ended_state(ok=group.ok, how=group.how)] += len(members)
    chats = engine.agent.chats
    return Counter(
        {(kind, state): count for (kind, state), count in ended.items() if is_dead_letter(kind, state, chats)}
    )


def archived_tasks(ledger: Ledger) -> Counter[tuple[str, str]]:
    """Count the tasks that are not resident, by kind and by the state of their row.

    A task may be resident and have a row too. Such rows are subtracted, since the census counts their tasks.
    """
    return Counter(ledger.archive.head.rows) - ledger.residency.rows.groups


def unsettled_effects(state: State) -> set[str]:
    """The keys of the resident effects that lack a receipt or were in doubt."""
    return (state.effects.keys() & state.disputes.disputed.keys()).union(state.disputes.unanswered)


def effects(ledger: Ledger, state_of: Callable[[EffectState], str]) -> Steps[Counter[str]]:
    """Count the effects by state.

    `state_of` classifies only the `unsettled_effects`. The other resident ones have a receipt, and are counted as
    "posted". So `state_of` must also return "posted" for an effect with a receipt.
    """
    state = ledger.state
    unsettled = unsettled_effects(state)
    found = Counter(posted=len(state.effects) - len(unsettled))
    for label, count in _archived_effects(ledger).items():
        found[archived_effect_state(label)] += count
    found += yield from _tally(ledger, unsettled, state_of)
    return found


def doubts(ledger: Ledger) -> Steps[int]:
    """The number of effects that were ever in doubt."""
    state = ledger.state
    archived = sum(count for label, count in _archived_effects(ledger).items() if archived_was_doubt(label))
    resident = yield from _tally(ledger, state.effects.keys() & state.disputes.disputed.keys(), was_doubt)
    return resident[True] + archived


def skipped(ledger: Ledger) -> Steps[int]:
    """The number of skipped effects that no operator has dealt with."""
    count = _archived_effects(ledger)[SKIPPED] if SKIPPED in ledger.archive.head.effects else 0
    for keys in slices(ledger.state.disputes.unanswered, CHECKS_PER_STEP):
        resident = ledger.state.effects
        count += sum(needs_review(resident[key]) for key in keys if key in resident)
        yield
    return count


def _tally[Label](
    ledger: Ledger, keys: Iterable[str], label_of: Callable[[EffectState], Label]
) -> Steps[Counter[Label]]:
    """Count these resident effects by a label. One that is archived meanwhile is left out."""
    found = Counter[Label]()
    for batch in slices(keys, CHECKS_PER_STEP):
        state = ledger.state
        refusals = Refusals(state)
        found.update(label_of(refusals.effect(key)) for key in batch if key in state.effects)
        yield
    return found


def _archived_effects(ledger: Ledger) -> Counter[str]:
    """The effects of the tasks that are not resident, by their label in `ArchiveRow.effects`, or as "refused"."""
    found = Counter(ledger.archive.head.effects) - ledger.residency.rows.effects
    refusals = min(ledger.archive.head.refusals - ledger.residency.rows.refusals, found[DISMISSED])
    if refusals > 0:
        found[DISMISSED] -= refusals
        found["refused"] += refusals
    return found
