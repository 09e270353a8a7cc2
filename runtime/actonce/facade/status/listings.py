"""Lists tasks, dead letters, effects and in-doubt effects, a page at a time. Read-only.

`paging.read_page` does the reading. Each listing gives it two things. A `Source` narrows down cheaply which tasks can
match, by the groups of the census for resident tasks and by the archive's indexes for the others. A function `matches`
then looks at the entries of one such task, and gives its rows. Here `known` is the `TaskState` of a task, because
"state" is also the word for a name such as "failed".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from actonce.core.archive import AWAITS_SIGNAL
from actonce.core.attributes import searches_for
from actonce.engine.census import Category, Group
from actonce.engine.engine import Engine
from actonce.facade.status import counts, findings, waits
from actonce.facade.status.effects import dead_row, doubt_row, hint_for
from actonce.facade.status.paging import Match, Page, Resident, Source, read_page, resident_among
from actonce.facade.status.reporting import post_row, task_row, task_state
from actonce.facade.status.results import PostRow
from actonce.facade.status.search import is_found, search_page
from actonce.facade.status.selection import STAMP_MAX, Cursor, Selection
from actonce.facade.status.states import (
    ARCHIVED_STATES,
    DEAD,
    OPEN_STATES,
    TASK_STATES,
    effect_state,
    ended_state,
    is_dead_letter,
    needs_review,
    outcome_state,
    selected_states,
    was_doubt,
)
from actonce.facade.status.steps import Steps, slices
from actonce.features.effects.doubts import Open
from actonce.features.effects.refusals import Refusals
from actonce.features.waits.answers import Answers
from actonce.rows import DeadRow, DoubtRow, TaskRow
from actonce.storage.archive_rows import PARTIAL, SKIPPED, conversation_link
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.sleepers import DEPLOY
from actonce_crdt import Condition, EffectState, State, TaskState

UNMATCHED_SIGNALS_MAX = 2_000
"""No index tells approvals from other signals, and the dashboard polls for them. So a page decodes few rows in vain."""

Selected = tuple[TaskRow | DeadRow, TaskState]
"""A row, and the task that it was built from."""
SelectedEffect = tuple[DoubtRow, EffectState, TaskState]
"""A row, the effect that it was built from, and the task of that."""


def tasks(engine: Engine, selection: Selection) -> Steps[Page[TaskRow]]:
    """Read a page of tasks, newest first. The results of a search are ordered by id instead."""
    return _tasks(engine, selection, TASK_STATES, lambda row, known: row)


def dead(engine: Engine, selection: Selection) -> Steps[Page[DeadRow]]:
    """Dead letters, newest first."""
    return _dead(engine, selection, lambda row, known: row)


def select(engine: Engine, selection: Selection, states: Sequence[str]) -> Steps[Page[Selected]]:
    """Read a page of dead letters if `states` is `DEAD`, or else of the tasks in these states."""

    def pair(row: TaskRow | DeadRow, known: TaskState) -> Selected:
        return row, known

    return _dead(engine, selection, pair) if states == DEAD else _tasks(engine, selection, states, pair)


def _tasks[Row](
    engine: Engine, selection: Selection, states: Sequence[str], wrap: Callable[[TaskRow, TaskState], Row]
) -> Steps[Page[Row]]:
    """Read a page of the tasks in these states. `wrap` makes an item of the page from a row and its task."""
    if selection.waiting_for is not None:
        states = ("held",)  # the state of every task whose handler waits
    wanted = selected_states(selection.state, states)

    def is_wanted_wait(view: State, task: str, wait: Condition) -> bool:
        if wait.source != selection.waiting_for:
            return False
        if selection.is_question is None:
            return True
        # The view spares a second read of an archived task's row. A wait's terms do not depend on its signals.
        return waits.is_question(wait, Answers(view, task, wait.name, signals=())) == selection.is_question

    def has_wanted_wait(view: State, task: str) -> bool:
        open_waits = waits.conditions(engine, view.tasks[task])
        return selection.waiting_for is None or any(is_wanted_wait(view, task, wait) for wait in open_waits)

    def matches(view: State, task: str) -> Iterator[Match[Row]]:
        known = view.tasks.get(task)
        if known is None or known.task is None or not selection.admits(known):
            return
        if task_state(engine, task, known) in wanted and has_wanted_wait(view, task):
            build = partial(task_row, engine, known.task, known)
            yield Match(lambda: wrap(build(), known))

    def may_match(group: Group) -> bool:
        has_known_waits = group.category is not Category.OTHER
        if has_known_waits and selection.waiting_for not in (None, *group.sources):
            return False
        state = counts.group_state(engine, group)
        if state is None:  # its tasks may be in any open state
            return not wanted.isdisjoint(OPEN_STATES)
        return state in wanted

    read = search_page if selection.search else read_page
    source = _tasks_in(wanted, engine, selection, may_match)
    if selection.waiting_for == DEPLOY:  # such a task stays in RAM, so no archive row can match
        source = replace(source, states=lambda kind, label: False)
    elif selection.waiting_for == AWAITS_SIGNAL and wanted:
        decodes_every_row = selection.is_question is not None and selection.kind is None
        unmatched_max = UNMATCHED_SIGNALS_MAX if decodes_every_row else None
        source = replace(source, awaiting_signal=True, unmatched_max=unmatched_max)
    return read(engine.ledger, selection, source, matches)


def _dead[Row](engine: Engine, selection: Selection, wrap: Callable[[DeadRow, TaskState], Row]) -> Steps[Page[Row]]:
    """Read a page of dead letters. `wrap` makes an item of the page from a row and its task."""
    wanted = selected_states(selection.state, DEAD)

    def is_wanted(kind: str, state: str | None) -> bool:
        return state in wanted and is_dead_letter(kind, state, engine.agent.chats)

    def matches(view: State, task: str) -> Iterator[Match[Row]]:
        known = view.tasks.get(task)
        if known is None or not selection.admits(known):
            return
        if known.task and known.done and is_wanted(known.task.kind, outcome_state(known.done)):
            build = partial(dead_row, engine, view, known.task, known.done)
            yield Match(lambda: wrap(build(), known))

    def may_match(group: Group) -> bool:
        return group.category is Category.ENDED and is_wanted(group.kind, ended_state(ok=group.ok, how=group.how))

    source = _tasks_in(wanted, engine, selection, may_match)
    source = replace(source, states=lambda kind, label: is_wanted(kind, ARCHIVED_STATES.get(label)))
    return read_page(engine.ledger, selection, source, matches)


def posts(ledger: Ledger, selection: Selection) -> Steps[Page[PostRow]]:
    """Effects, those of the newest task first."""
    if selection.state in (None, "posted"):
        source = Source(
            resident=lambda: _tasks_of(ledger, list(ledger.state.effects.values()), selection),
            states=lambda kind, label: label in ARCHIVED_STATES or label == PARTIAL,
            needs_effects=True,
        )
    else:  # an effect that is not posted is archived only with a resolution, which flags its row as disputed
        source = _disputed(ledger, selection)

    def is_wanted(key: str, effect: EffectState) -> bool:
        return selection.state in (None, effect_state(effect))

    return read_page(ledger, selection, source, partial(_effects, is_wanted, post_row))


def doubts(engine: Engine, selection: Selection, *, resolved: bool) -> Steps[Page[DoubtRow]]:
    """Read a page of in-doubt effects. The open ones are ordered by their ids.

    With `resolved`, the resolved ones follow them, in the order of `posts`.
    """
    unresolved = {doubt.key: doubt for doubt in (yield from findings.open_doubts(engine))}
    remaining: list[Open] = []
    for batch in slices(unresolved.values(), counts.CHECKS_PER_STEP):
        remaining += (doubt for doubt in batch if _is_remaining(engine.ledger, selection, doubt))
        if len(remaining) > selection.limit:
            break
        yield
    listed = remaining[: selection.limit]
    rows: list[DoubtRow] = []
    for candidate in listed:
        still_open = engine.doubts.open_among([candidate.key])  # it may have been resolved meanwhile
        rows += (doubt_row(engine, doubt.key, doubt.effect, hint_for(engine, doubt)) for doubt in still_open)
        yield
    may_have_more = len(remaining) > len(listed) or (resolved and len(listed) == selection.limit)
    if listed and may_have_more:
        # With the highest stamp, this place comes before that of every resolved effect.
        return Page(rows, Cursor(STAMP_MAX, "", effect=listed[-1].key))
    if not resolved:
        return Page(rows)

    def is_wanted(key: str, effect: EffectState) -> bool:
        return key not in unresolved and was_doubt(effect) and _is_searched(selection, effect)

    rest = replace(selection, limit=selection.limit - len(rows))
    source = _disputed(engine.ledger, selection)
    page = yield from read_page(engine.ledger, rest, source, partial(_effects, is_wanted, partial(doubt_row, engine)))
    return Page(rows + page.rows, page.next)


def _is_remaining(ledger: Ledger, selection: Selection, doubt: Open) -> bool:
    """Whether an open doubt passes the filters, and no earlier page has listed it."""
    cursor = selection.cursor
    if cursor is not None and (cursor.stamp != STAMP_MAX or doubt.key <= cursor.effect):
        return False
    assert doubt.effect.intent is not None
    submission = ledger.task(doubt.effect.intent.task).task
    has_kind = selection.kind is None or (submission is not None and submission.kind == selection.kind)
    return has_kind and _is_searched(selection, doubt.effect)


def _is_searched(selection: Selection, effect: EffectState) -> bool:
    """Whether the selection's search finds the effect's task. An empty search finds all."""
    return effect.intent is not None and is_found(effect.intent.task, selection.search)


def skipped(engine: Engine, selection: Selection) -> Steps[Page[DoubtRow]]:
    """Skipped effects that no operator has dealt with, those of the newest task first."""
    ledger = engine.ledger
    source = replace(_disputed(ledger, selection), effect_label=SKIPPED)

    def is_wanted(key: str, effect: EffectState) -> bool:
        return needs_review(effect) and _is_searched(selection, effect)

    return read_page(ledger, selection, source, partial(_effects, is_wanted, partial(doubt_row, engine)))


def select_effects(
    engine: Engine, selection: Selection, *, sink: str | None, skipped: bool
) -> Steps[Page[SelectedEffect]]:
    """Read a page of the in-doubt effects that wait for an answer, or of the skipped ones, in the order of `posts`."""
    tracker, ledger = engine.doubts, engine.ledger

    def is_wanted(key: str, effect: EffectState) -> bool:
        assert effect.intent is not None
        needs_answer = needs_review(effect) if skipped else tracker.waits(effect) == "person"
        has_submission = ledger.task(effect.intent.task).task is not None  # a ref needs its stamp
        return sink in (None, effect.intent.sink) and needs_answer and has_submission

    def build(key: str, effect: EffectState) -> SelectedEffect:
        assert effect.intent is not None
        row = doubt_row(engine, key, effect, "" if skipped else hint_for(engine, Open(key, effect, "person")))
        return row, effect, ledger.task(effect.intent.task)

    def with_open_doubts() -> Steps[Resident]:
        unresolved = yield from findings.open_doubts(engine)
        return (yield from _tasks_of(ledger, (doubt.effect for doubt in unresolved), selection))

    if skipped:
        source = replace(_disputed(ledger, selection), effect_label=SKIPPED)
    else:  # a task with an open doubt stays in RAM, so no archive row can match
        source = Source(resident=with_open_doubts, states=lambda kind, label: False)
    return read_page(ledger, selection, source, partial(_effects, is_wanted, build))


def _tasks_in(
    states: frozenset[str], engine: Engine, selection: Selection, may_match: Callable[[Group], bool]
) -> Source:
    """Return the source of the tasks in these states. `may_match` selects the groups of the census to look into."""
    census = engine.census

    def resident() -> Steps[Resident]:
        yield from census.catch_up()
        groups = census.groups().items()
        runs = [
            members.copy() for group, members in groups if selection.kind in (None, group.kind) and may_match(group)
        ]
        return Resident(runs=runs, noted=census.resident())

    link = "" if selection.conversation is None else conversation_link(selection.conversation)
    return Source(
        resident=resident,
        states=lambda kind, label: ARCHIVED_STATES.get(label) in states,
        link=link,
        searches=() if selection.where is None else searches_for(selection.where),
    )


def _disputed(ledger: Ledger, selection: Selection) -> Source:
    """Return the source of the tasks that have an effect which lacks a receipt or was in doubt."""

    def resident() -> Steps[Resident]:
        state = ledger.state
        return _tasks_of(ledger, [state.effects[key] for key in counts.unsettled_effects(state)], selection)

    return Source(resident=resident, states=None, needs_effects=True)


def _tasks_of(ledger: Ledger, effects: Iterable[EffectState], selection: Selection) -> Steps[Resident]:
    """Put the tasks of these resident effects in the order of a listing."""
    return resident_among(ledger, (effect.intent.task for effect in effects if effect.intent is not None), selection)


def _effects[Row](
    is_wanted: Callable[[str, EffectState], bool], build: Callable[[str, EffectState], Row], view: State, task: str
) -> list[Match[Row]]:
    """The wanted effects of one task, newest first."""
    refusals = Refusals(view)
    effects = ((key, refusals.effect(key)) for key in view.effects_of(task))
    found = [
        Match(partial(build, key, effect), effect_stamp=effect.intent.stamp, effect=key)
        for key, effect in effects
        if effect.intent is not None and is_wanted(key, effect)
    ]
    return sorted(found, key=lambda match: (match.effect_stamp, match.effect), reverse=True)
