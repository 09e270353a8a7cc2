"""Presents the history of a task as typed events, each with its time and its replica, for `/timeline`. Read-only.

Each entry about the task becomes one event. Two sorts of entries are exceptions: the runtime's bookkeeping is left out,
and a diagnostic note is merged into the event that it explains, if there is one (see `diagnostics.py`). `story.py`
tells the same history in sentences.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, NamedTuple, NotRequired, TypedDict

import msgspec

from actonce.core.attributes import attributes_of
from actonce.core.signal_names import ANSWER, CALL, CLOSURE, REFUSAL, describe, is_plain_signal
from actonce.engine.engine import Engine
from actonce.facade.status.blobs import show_value
from actonce.facade.status.diagnostics import Diagnoses, Diagnosis
from actonce.facade.status.reporting import describe_record, task_state
from actonce.facade.status.states import outcome_state
from actonce.facade.status.steps import Steps, slices
from actonce.facade.status.waits import shown_waits, signals_that_need_values
from actonce.features.conversations.taking import TAKE
from actonce.features.effects.refusals import Refusals
from actonce.features.endings.api import FAILURES
from actonce.features.replay.recorded import MAY_TAKE_MESSAGE, is_bookkeeping, summary
from actonce.features.waits.questions import Question, value_types
from actonce.model.outages import error_of
from actonce_crdt import (
    Cancel,
    Claim,
    Done,
    Doubt,
    Intent,
    Note,
    Receipt,
    Record,
    Release,
    Reopen,
    Signal,
    Step,
    Task,
    Try,
    Waiting,
    is_diagnostic,
    read_note,
    stamp_wall_s,
    value_size,
    without_type_notes,
)

EVENTS_MAX = 1_000
"""Of a longer history, the first event and the newest ones are given."""
VALUE_BYTES_MAX = 1_024
"""A larger value is given only with a single event."""
RUNTIME_STEPS = "ctx."
"""Begins the labels of the steps that record a wait, a time or a random seed."""
CALL_PARTS = {CALL: "request", ANSWER: "answer", REFUSAL: "refusal", CLOSURE: "closure"}
"""The parts of a call to a task. Each is stored as a signal whose name begins with one of these marks."""


class Awaited(TypedDict):
    """One of the things that a handler has waited for, as in `waiting_for` of its task."""

    type: str
    name: str | None


class TimelineEvent(TypedDict):
    """One entry about a task. `replica` wrote it, except that a claim belongs to the replica that got the task.

    A "call" is one without a recorded result: it runs, has failed, was interrupted, or is no step. A large `input` or
    `traceback` is given only with a single event.

    A call to the task and its reply are signals with a `call_name`. Their `call_part` is "request", "answer",
    "refusal", or "closure" if the caller was told that the task had ended.
    """

    id: str
    at_unix_s: float
    replica: str
    epoch: int | None
    type: str
    name: str | None
    text: str
    value_bytes: NotRequired[int]
    value: NotRequired[Any]
    input_bytes: NotRequired[int]
    input: NotRequired[Any]
    traceback_bytes: NotRequired[int]
    traceback: NotRequired[str]
    duration_s: NotRequired[float]
    usage: NotRequired[dict[str, int]]
    interrupted: NotRequired[bool]
    error: NotRequired[str]
    attempt: NotRequired[int]
    sink: NotRequired[str]
    resolution: NotRequired[str]
    question: NotRequired[str]
    signal_key: NotRequired[str]
    call_name: NotRequired[str]
    call_part: NotRequired[str]
    waiting_for: NotRequired[list[Awaited]]


class Timeline(TypedDict):
    """The answer of `/timeline/TASK`."""

    task: str
    kind: str
    state: str
    conversation: str | None
    parent: str | None
    after: list[str]
    attributes: dict[str, Any]
    events: list[TimelineEvent]
    omitted: int
    needs_value: NotRequired[list[str]]
    value_types: NotRequired[dict[str, Any]]


class Classified(NamedTuple):
    """An entry, with the `type` and the `name` of its event."""

    record: Record
    event_type: str
    name: str | None


def timeline(engine: Engine, task: str, *, only: str | None = None, whole: bool = False) -> Steps[Timeline | None]:
    """The events of a task, oldest first; or `only` the one with this id. None if the task is unknown here.

    With `whole`, no event and no value is left out.

    Raises:
        ArchiveDamaged: the task's row is damaged.
    """
    state = engine.ledger.task_if_intact(task)
    if state.task is None:
        return None
    state_name = task_state(engine, task, state)
    needs_value = signals_that_need_values(engine, task, state)
    view = engine.ledger.view_of(task)
    refusals = Refusals(view)
    records = [refusals.entry(record) for record in view.history(task) if not is_bookkeeping(record)]
    diagnoses = Diagnoses()
    for batch in slices(records):
        for record in batch:
            diagnoses.add(record)
        yield
    explained = diagnoses.by_record()
    # A diagnostic note is an event of its own only if there is no other entry at which to show its diagnosis.
    shown = [record for record in records if not _is_diagnostic_note(record) or record in explained]
    entries = list(classify(shown))
    if only is not None:
        entries = [entry for entry in entries if _event_id(entry.record) == only]
    omitted = 0 if whole else max(0, len(entries) - EVENTS_MAX)
    del entries[1 : 1 + omitted]  # the first event always stays
    with_large_values = whole or only is not None
    events = []
    for record, event_type, name in entries:
        event = _event(record, event_type, name, whole=with_large_values)
        if record in explained:
            _add_diagnosis(event, explained[record], whole=with_large_values)
        events.append(event)
        yield
    answer = Timeline(
        task=task,
        kind=state.task.kind,
        state=state_name,
        conversation=state.turn.conversation if state.turn is not None else None,
        parent=state.task.parent or None,
        after=list(state.task.after),
        attributes=attributes_of(state),
        events=events,
        omitted=omitted,
    )
    if needs_value:
        answer["needs_value"] = needs_value
        types = value_types(view.steps_of(task))
        answer["value_types"] = {name: json.loads(types[name]) for name in needs_value if name in types}
    return answer


def _is_diagnostic_note(record: Record) -> bool:
    return isinstance(record, Step) and is_diagnostic(record)


def classify(records: list[Record]) -> Iterator[Classified]:
    """Yield each entry with the type and the name of its event.

    A claim has the type "takeover" if it outranks one that another process still held. It is named after that replica.
    """
    held: Claim | None = None
    for record in records:
        if isinstance(record, Claim):
            if held is not None and held.claimant != record.claimant and record.epoch > held.epoch:
                yield Classified(record, "takeover", held.claimant[0])
            else:
                yield Classified(record, "claim", None)
            if held is None or record.epoch >= held.epoch:
                held = record
            continue
        if held is not None and _ends_claim(record, held):
            held = None
        yield Classified(record, *_type_and_name(record))


def _ends_claim(record: Record, claim: Claim) -> bool:
    """Whether the entry ends this claim in an orderly way, so that the next claim is no failover."""
    match record:
        case Waiting(unloaded=True) | Done() | Reopen():
            return record.epoch >= claim.epoch
        case Release():
            return record.epoch >= claim.epoch and record.author == claim.claimant[0]
    return False


def _type_and_name(record: Record) -> tuple[str, str | None]:
    match record:
        case Task():
            return "submit", None
        case Step() if record.name:
            note, label, _ = read_note(record)
            if note is None:
                return "note" if label.startswith(RUNTIME_STEPS) else "step", label
            if note is Note.CALL_BEGAN:
                return "call", label
            if note is Note.TRACEBACK:  # it stands for a failed attempt whose `Try` compaction has removed
                return "error", None
            has_raised = note in (Note.RAISED, Note.EFFECT_RAISED) and bool(record.result)
            return "error" if has_raised else "note", label
        case Try():
            return "error", None
        case Intent():
            return "post", record.key
        case Receipt():
            return "receipt", record.key
        case Doubt():
            return "doubt" if record.settled == "open" else "resolution", record.key
        case Waiting(unloaded=True):
            return "unload", None
        case Waiting() if record.conditions:
            return "wait", ", ".join(wait.name or wait.source for wait in shown_waits(record))
        case Waiting():
            return "wake", None
        case Signal() if is_plain_signal(record.name):
            return "signal", record.name
        case Signal():
            return "signal", describe(record.name)
        case Cancel():
            return "cancel", None
        case Reopen():
            return "retry", None
        case Done():
            return "outcome", outcome_state(record)
    return "note", None


def _event(record: Record, event_type: str, name: str | None, *, whole: bool) -> TimelineEvent:
    """Build the event of one entry. Unless `whole` is set, only the size of a large value is given."""
    event = TimelineEvent(
        id=_event_id(record),
        at_unix_s=stamp_wall_s(record.stamp),
        replica=record.claimant[0] if isinstance(record, Claim) else record.author,
        epoch=getattr(record, "epoch", None) if not isinstance(record, Doubt) else None,
        type=event_type,
        name=name,
        text=f"{record.author} {describe_record(record)}",
    )
    match record:
        case Try():
            event.update({"attempt": record.attempt, "error": error_of(record)})
        case Intent():
            event["sink"] = record.sink
        case Signal() if not is_plain_signal(record.name):
            mark, call_name = record.name[0], record.name[1:]
            event.update({"call_name": call_name, "call_part": CALL_PARTS[mark]})
        case Waiting() if event_type == "wait":
            event["waiting_for"] = [Awaited(type=wait.source, name=wait.name or None) for wait in shown_waits(record)]
        case Doubt() if event_type == "resolution":
            event["resolution"] = record.settled
        case Step() if is_diagnostic(record):
            event["epoch"] = record.base_epoch
        case Step() if read_note(record)[0] is Note.ASKED:
            asked = msgspec.convert(show_value(record.result), Question)
            event.update({"question": asked.question, "signal_key": asked.key})
        case Step() if event_type == "error":
            event["error"] = summary(record.result)
    if stored := _stored_value(record, event_type):
        event["value_bytes"] = value_size(stored)
        if whole or event["value_bytes"] <= VALUE_BYTES_MAX:
            event["value"] = show_value(stored)
            if isinstance(record, Step) and record.name.startswith((*MAY_TAKE_MESSAGE, TAKE, FAILURES)):
                event["value"] = _without_type_notes(event["value"])
    return event


def _add_diagnosis(event: TimelineEvent, diagnosis: Diagnosis, *, whole: bool) -> None:
    if diagnosis.input:
        event["input_bytes"] = len(diagnosis.input)
        if whole or event["input_bytes"] <= VALUE_BYTES_MAX:
            event["input"] = show_value(diagnosis.input)
    if diagnosis.traceback:
        event["traceback_bytes"] = len(diagnosis.traceback.encode())
        if whole or event["traceback_bytes"] <= VALUE_BYTES_MAX:
            event["traceback"] = diagnosis.traceback
    if diagnosis.duration_s is not None:
        event["duration_s"] = diagnosis.duration_s
    if diagnosis.usage:
        event["usage"] = diagnosis.usage
    if diagnosis.error:
        event["error"] = diagnosis.error
    if diagnosis.is_interrupted:
        event["interrupted"] = True


def _without_type_notes(value: object) -> object:
    """Strip the notes from the packed payloads that a step has returned as messages: they may hold excluded fields."""
    if isinstance(value, list):
        return [_without_type_notes(item) for item in value]
    return without_type_notes(value) if isinstance(value, bytes) else value


def _event_id(record: Record) -> str:
    return f"{record.stamp:x}-{record.author}-{type(record).__name__.lower()}"


def _stored_value(record: Record, event_type: str) -> bytes:
    match record:
        case Task():
            return record.payload
        case Step() if event_type == "step":
            return record.result
        case Done():
            return record.result
        case Intent():
            return record.body
        case Receipt():
            return record.receipt
        case Signal():
            return record.value
    return b""
