"""The tool calls of a turn, as loose notes, which hold however the turn ends and are erased with it. Pure.

Each note adds some fields to the `_Noted` call with its subject. A call's start is noted before its first action. So
for a call that has not returned, the receipts say what it has done, also those that arrive after the turn's end.

Not promised: to know what a tool has done without an effect. Such a call counts as unknown if it was cut off.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from enum import Enum, auto
from typing import Any, NamedTuple

import msgspec

from actonce.core.sink import SINK_PREFIX
from actonce.features.chats.activity import is_action
from actonce.features.chats.events import as_text
from actonce.features.endings.past_effects import outcome_of
from actonce.features.waits.questions import FIELD_CHARS_MAX, bounded
from actonce_crdt import EffectState, Note, Step, pack_value, parse_ref, read_note, unpack_value, without_type_notes

NOT_RUN = "This call was not carried out."
ACTED = "The turn ended during this call, after an action of it had been carried out."
UNKNOWN = "This call was cut off, and may or may not have taken effect. Do not repeat an action without checking."


class Fate(Enum):
    """What has become of a call."""

    RETURNED = auto()
    FAILED = auto()
    """It has returned an error to the model."""
    ACTED = auto()
    """It was cut off, and all the actions that it had begun have happened."""
    NOT_RUN = auto()
    UNKNOWN = auto()


class _Noted(msgspec.Struct, kw_only=True):
    """A run of a tool or, with a `signal`, the question whether it may run."""

    stamp: int
    history: str = ""
    request: str = ""
    id: str = ""
    name: str = ""
    arguments: str = "{}"
    signal: str = ""
    is_approved: bool | None = None
    """None until the framework has got the answer, which is when all questions of its batch have one."""
    is_inner: bool = False
    """An agent inside another tool has made it."""
    is_private: bool = False
    """A guardrail decides whether the model may read its result."""
    is_only_seen: bool = False
    """It was noted from outside, and counts only if no attempt has noted it as it ran."""
    is_sequential: bool = False
    """Until it returns, all actions of the task are its own, and it acts in no other way."""
    effects: dict[str, bool] = {}
    """The labels of its effects, each with whether it may have acted and not only asked a question."""
    result: str | None = None
    failed: bool = False


class ToolCall(NamedTuple):
    """A call of a turn that has ended. `result` is for the model, and may be private."""

    noted: _Noted
    fate: Fate
    result: str


def pack_fields(fields: dict[str, Any]) -> bytes:
    """Encode some fields of a `_Noted`, shortened to fit into a note."""
    packed = {name: bounded(value) if isinstance(value, str) else value for name, value in fields.items()}
    if "arguments" in fields:
        packed["arguments"] = _as_json_object(fields["arguments"])
    return pack_value(packed)


def _as_json_object(arguments: str) -> str:
    """Normalize arguments. Some providers refuse every later request if those of a call are no JSON object."""
    with suppress(ValueError, RecursionError):
        value = json.loads(arguments or "{}")
        if isinstance(value, dict) and len(text := as_text(value)) <= FIELD_CHARS_MAX:
            return bounded(text)
    return as_text({"arguments": bounded(arguments, FIELD_CHARS_MAX // 2)})


def call_notes(steps: Iterable[Step]) -> list[Step]:
    """Select the notes on calls, oldest first."""
    notes = (step for step in steps if read_note(step)[0] is Note.CALLED)
    return sorted(notes, key=lambda step: (step.base_epoch, step.stamp))


def _read_notes(steps: Iterable[Step]) -> list[_Noted]:
    calls: dict[str, dict[str, Any]] = {}
    for note in call_notes(steps):
        known = calls.setdefault(read_note(note)[1], {"stamp": note.stamp, "effects": {}})
        fields = unpack_value(note.result)
        known["effects"] |= fields.pop("effects", {})
        known |= fields
    return [msgspec.convert(fields, _Noted) for fields in calls.values()]


def held_signals(steps: Iterable[Step]) -> set[str]:
    """Find the signals whose answers the turn's framework has not got yet."""
    return {one.signal for one in _read_notes(steps) if one.signal and one.is_approved is None}


def read_calls(steps: Sequence[Step], effects: Sequence[EffectState]) -> list[ToolCall]:
    """List the calls of a turn that has ended, in the order in which they were asked about or begun."""
    noted = [one for one in _read_notes(steps) if one.name]
    alike: dict[tuple[str, str, str], list[_Noted]] = {}
    for one in noted:
        alike.setdefault((one.id, one.name, one.arguments), []).append(one)
    calls = []
    for group in alike.values():
        was_withheld = bool(group[-1].signal) and not group[-1].is_approved
        runs = [one for one in group if not one.signal]
        for one in [run for run in runs if not run.is_only_seen] or runs or group[-1:]:
            one.request = one.request or group[0].request
            calls.append(ToolCall(one, *_judge(one, steps, effects, was_withheld=was_withheld)))
    return calls


def _judge(
    call: _Noted, steps: Sequence[Step], effects: Sequence[EffectState], *, was_withheld: bool
) -> tuple[Fate, str]:
    if call.result is not None:
        return Fate.FAILED if call.failed else Fate.RETURNED, call.result
    sent = [one for one in effects if _is_of(call, one) and outcome_of(one) != "refused"]
    if any(outcome_of(one) != "posted" for one in sent):
        return Fate.UNKNOWN, UNKNOWN
    if sent:
        return Fate.ACTED, ACTED
    if call.is_sequential and any(step.stamp > call.stamp and is_action(step) for step in steps):
        return Fate.UNKNOWN, UNKNOWN  # a child's note comes before its submission
    if was_withheld or call.is_sequential or call.effects:
        return Fate.NOT_RUN, NOT_RUN
    return Fate.UNKNOWN, UNKNOWN


def _is_of(call: _Noted, effect: EffectState) -> bool:
    if (intent := effect.intent) is None:
        return False
    if call.is_sequential:
        return intent.stamp > call.stamp
    return any(acts and intent.key.startswith(f"{intent.task}/{label}#") for label, acts in call.effects.items())


def receipt_of(call: ToolCall, effects: Sequence[EffectState]) -> Any:
    """Return the receipt of a call that was cut off, if its tool is the effect. A helper's is not meant for a model."""
    if call.fate is not Fate.ACTED or call.noted.is_private:
        return None
    for effect in effects:
        is_tool = effect.intent is not None and effect.intent.sink == SINK_PREFIX + call.noted.name
        if is_tool and _is_of(call.noted, effect) and effect.receipt and parse_ref(effect.receipt.receipt) is None:
            return unpack_value(without_type_notes(effect.receipt.receipt))
    return None
