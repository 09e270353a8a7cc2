"""Describes what a task's handler waits for, such as a signal or the end of a sleep, as rows and as text. Read-only.

A `Waiting` entry lists a `Condition` for each wait, whose `source` is the type of the wait. If the entry is `unloaded`,
the task is suspended: its handler has stopped, and is replayed when a wait ends. The entry stays until a later one
replaces it, so it may list waits that have already ended.
"""

from __future__ import annotations

from datetime import UTC, datetime

from actonce.core.signal_names import AWAITS_ANY, REPLIES, describe, sender_key
from actonce.core.times import LATEST_S
from actonce.engine.engine import Engine
from actonce.features.chats.operator_approvals import is_operator_approval
from actonce.features.rates.starts import AWAITS_RATE
from actonce.features.replay.recorded import is_approval
from actonce.features.waits.answers import Answers
from actonce.features.waits.beginnings import needs_value
from actonce.features.waits.service import SLEEP
from actonce.features.waits.signals import SIGNAL
from actonce.features.waits.terms import Terms
from actonce.features.waits.unread import describe_unread, unread_signals
from actonce.model.outages import AWAITS_OUTAGE, SILENT_MODEL
from actonce.rows import WaitRow
from actonce.tasks.claiming.sleepers import DEPLOY
from actonce.tasks.turns.passing import EARLIER_TURN, OTHER_TURNS, QUESTIONS
from actonce_crdt import Condition, Signal, TaskState, Waiting, stamp_wall_s


def conditions(engine: Engine, state: TaskState) -> list[Condition]:
    """Return the open waits of a task. There are none once it is due to go on, even if no entry says so yet."""
    waiting = state.current_wait
    if waiting is None or state.cancel is not None:
        return []
    sleepers = engine.claims.sleepers
    if waiting.unloaded:
        # `is_asleep` also covers a dormant task. `only_waits` adds a turn that was suspended early to let others run:
        # it counts as awake, although none of its handler's own waits has ended.
        still_waits = sleepers.is_asleep(waiting.key, state) or sleepers.only_waits(waiting.key, state)
        if not still_waits:
            return []
    else:
        # `QUESTIONS` are the waits for a signal, a message or a call. If one has come, the handler's replica may have
        # died before it could replace this entry. The task would then be shown as waiting for what it already has.
        questions = (wait for wait in waiting.waits if wait.source in QUESTIONS)
        if any(sleepers.wake_check.get().is_ready(waiting.key, wait) for wait in questions):
            return []
    # `OTHER_TURNS` is a wait that the runtime adds, and the handler has not asked for.
    return [wait for wait in shown_waits(waiting) if wait.source != OTHER_TURNS]


def shown_waits(waiting: Waiting) -> list[Condition]:
    """The conditions of an entry, without the one that stands for a whole `ctx.first`."""
    return [wait for wait in waiting.waits if wait.source != AWAITS_ANY]


def rows(engine: Engine, state: TaskState) -> list[WaitRow]:
    """Return the open waits of a task as rows of a listing."""
    return [_row(engine, state, wait) for wait in conditions(engine, state)]


def _row(engine: Engine, state: TaskState, wait: Condition) -> WaitRow:
    row = WaitRow(
        type=wait.source,
        name=wait.name or None,
        since=_iso(wait.since_ms),
        until=_iso(wait.until_ms) if wait.until_ms else None,
        until_unix_s=wait.until_ms / 1000 if wait.until_ms else None,
    )
    if wait.source == SIGNAL:
        answers = _answers(engine, state, wait)
        row["id"] = answers.id_of(wait.since_ms)
        row["is_question"] = is_question(wait, answers)
    return row


def is_question(wait: Condition, answers: Answers) -> bool:
    """Whether a wait for a signal asks for an approval. `answers` are those of its task and name."""
    # The terms of a wait that release 0.9.0 has begun do not tell.
    has_name_of_question = is_approval(wait.name) or is_operator_approval(wait.name)
    return has_name_of_question or Terms.QUESTION in answers.terms_of(wait.since_ms)


def _answers(engine: Engine, state: TaskState, wait: Condition) -> Answers:
    assert state.waiting is not None
    return engine.signals.answers(state.waiting.key, wait.name)


def signals_that_need_values(engine: Engine, task: str, state: TaskState) -> list[str]:
    """The names of the signals that a task waits for with a `returns=` that is no boolean."""
    signal_waits = [wait for wait in conditions(engine, state) if wait.source == SIGNAL]
    return [wait.name for wait in signal_waits if needs_value(wait, engine.ledger.view_of(task).steps_of(task))]


def reason(engine: Engine, state: TaskState) -> str | None:
    """The wait reason of a task whose handler waits, or None."""
    texts = (_describe(wait) + _how_to_answer(engine, state, wait) for wait in conditions(engine, state))
    return ", and ".join(texts) or None


def _how_to_answer(engine: Engine, state: TaskState, wait: Condition) -> str:
    """Name the id of a question whose answer needs it."""
    if wait.source != SIGNAL:
        return ""
    answers = _answers(engine, state, wait)
    return f" (question {answers.id_of(wait.since_ms)})" if answers.needs_ids else ""


def unread(engine: Engine, task: str) -> list[tuple[float, str]]:
    """Return a note with its unix time if the task has ended without reading all of its signals, or else nothing."""
    view = engine.ledger.view_of(task)
    signals = unread_signals(view, task)
    if not signals:
        return []
    state = view.tasks[task]
    assert state.done is not None
    return [(stamp_wall_s(max(state.done.stamp, signals[-1].stamp)), f"the task {describe_unread(state, signals)}")]


def story(record: Waiting | Signal) -> str:
    """What the author of this entry did, for `explain`."""
    if isinstance(record, Signal):
        key = f" (key {sender_key(record.id)!r})" if record.keyed else ""
        verb = "stored" if record.name.startswith(REPLIES) else "accepted"
        return f"{verb} {describe(record.name)}{key}"
    if held := [wait.name for wait in record.waits if wait.source == DEPLOY]:
        return f"held it for other code (epoch {record.epoch}), because {held[0]}"
    if any(wait.source == EARLIER_TURN for wait in record.waits):
        return f"gave way to an earlier turn that uses the same memory (epoch {record.epoch})"
    if record.unloaded:
        return f"unloaded it and gave up its claim (epoch {record.epoch})"
    waits = ", and ".join(map(_describe, shown_waits(record))) or "waits no more"
    return f"noted that it {waits} (epoch {record.epoch})"


def _describe(condition: Condition) -> str:
    until = f" until {_iso(condition.until_ms)}" if condition.until_ms else ""
    if condition.source == SLEEP:
        return f"sleeps{until}"
    if condition.source == AWAITS_OUTAGE and condition.name == SILENT_MODEL:
        return "lets a reminder pass, since its model was silent"
    if condition.source == AWAITS_OUTAGE:
        return f"waits{until} for its next attempt in an outage"
    if condition.source == AWAITS_RATE:
        return f"waits for its rate{until}"
    if condition.source == DEPLOY:
        return f"is held until a rollback, a fix or `actonce dead retry`, because {condition.name}"
    subject = f"{condition.source} {condition.name!r}" if condition.name else f"a {condition.source}"
    return f"waits for {subject}{until}"


def _iso(unix_ms: int) -> str:
    time = datetime.fromtimestamp(min(unix_ms / 1000, LATEST_S), UTC)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
