"""The listings of tasks, dead letters, effects and in-doubt effects, a page at a time. Read-only."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeVar

from actonce.engine.engine import Engine
from actonce.engine.status.effects import HINTS, dead_row, doubt_row
from actonce.engine.status.paging import Match, Page, Source, read_page
from actonce.engine.status.reporting import post_row, task_row, task_state
from actonce.engine.status.results import DeadRow, DoubtRow, PostRow, TaskRow
from actonce.engine.status.selection import Selection
from actonce.engine.status.states import (
    ARCHIVED_STATES,
    DEAD,
    TASK_STATES,
    effect_state,
    outcome_state,
    was_doubt,
)
from actonce.engine.status.steps import Steps
from actonce.features.effects.doubts import Doubts
from actonce.storage.archive_rows import PARTIAL
from actonce.storage.ledger import Ledger
from actonce_crdt import EffectState, State

_Row = TypeVar("_Row")


def tasks(engine: Engine, selection: Selection) -> Steps[Page[TaskRow]]:
    """Tasks, newest first."""
    wanted = _wanted(selection, TASK_STATES)

    def matches(view: State, task: str) -> Iterator[Match[TaskRow]]:
        known = view.tasks.get(task)
        if known is not None and known.task is not None and task_state(engine, task, known) in wanted:
            yield Match(partial(task_row, engine, known.task, known))

    return read_page(engine.ledger, selection, _tasks_in(wanted), matches)


def dead(ledger: Ledger, selection: Selection) -> Steps[Page[DeadRow]]:
    """Tasks that failed, were quarantined, cancelled or late, newest first."""
    wanted = _wanted(selection, DEAD)

    def matches(view: State, task: str) -> Iterator[Match[DeadRow]]:
        known = view.tasks.get(task)
        if known is not None and known.task and known.done and outcome_state(known.done) in wanted:
            yield Match(partial(dead_row, view, known.task, known.done))

    return read_page(ledger, selection, _tasks_in(wanted), matches)


def posts(ledger: Ledger, selection: Selection) -> Steps[Page[PostRow]]:
    """Effects, those of the newest task first."""
    source = Source(states=lambda label: label in ARCHIVED_STATES or label == PARTIAL, needs_effects=True)
    if selection.state not in (None, "posted"):  # archived only with a resolution, which flags the row
        source = replace(source, states=None)

    def is_wanted(key: str, effect: EffectState) -> bool:
        return selection.state in (None, effect_state(effect))

    return read_page(ledger, selection, source, partial(_effects, is_wanted, post_row))


def doubts(tracker: Doubts, ledger: Ledger, selection: Selection, *, resolved: bool) -> Steps[Page[DoubtRow]]:
    """Open in-doubt effects, on the first page only; with `resolved`, followed by the resolved ones, as in `posts`."""
    unresolved = {doubt.key: doubt for doubt in tracker.open()}
    listed = list(unresolved.values())[: selection.limit] if selection.cursor is None else []
    rows = [doubt_row(doubt.key, doubt.effect, HINTS[doubt.waits]) for doubt in listed]
    if not resolved:
        return Page(rows)

    def is_wanted(key: str, effect: EffectState) -> bool:
        return key not in unresolved and was_doubt(effect)

    rest = replace(selection, limit=selection.limit - len(rows))
    source = Source(states=None, needs_effects=True)
    page = yield from read_page(ledger, rest, source, partial(_effects, is_wanted, doubt_row))
    return Page(rows + page.rows, page.next)


def _wanted(selection: Selection, states: Sequence[str]) -> frozenset[str]:
    return frozenset(state for state in states if selection.state in (None, state))


def _tasks_in(states: frozenset[str]) -> Source:
    return Source(states=lambda label: ARCHIVED_STATES.get(label) in states)


def _effects(
    is_wanted: Callable[[str, EffectState], bool], build: Callable[[str, EffectState], _Row], view: State, task: str
) -> list[Match[_Row]]:
    """The wanted effects of one task, newest first."""
    effects = ((key, view.effects[key]) for key in view.effects_of(task))
    found = [
        Match(partial(build, key, effect), effect_stamp=effect.intent.stamp, effect=key)
        for key, effect in effects
        if effect.intent is not None and is_wanted(key, effect)
    ]
    return sorted(found, key=lambda match: (match.effect_stamp, match.effect), reverse=True)
