"""What the first step of a wait records, as reports read it. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Literal, NamedTuple, get_args, get_origin

import msgspec

from actonce.core.values.annotations import bare, is_union
from actonce.features.replay.recorded import FIRST, IN_BRANCH, SIGNALS, WAITS
from actonce_crdt import Condition, Step, ValueInvalid, read_note, unpack_value

NEEDS_VALUE = 1
"""The `start` of a wait for a signal whose `returns=` is no boolean. Other waits for signals record 0.

Every release carries this number along without reading it, so all replicas can tell an operator what to send.
"""

_LABEL_ENDING = re.compile(rf"({IN_BRANCH})?(#\d+)?(:began|:retry \d+)?")
"""What may follow the name of a wait in the label of its first step."""


class Beginning(NamedTuple):
    """The result of a wait's first step. The fields after the label are those of `OpenWait`."""

    label: str
    start: int
    since_ms: int
    until_ms: int
    due: str = ""
    """For `ctx.first`: the keyword of the wait whose deadline is `until_ms`."""
    typed_signals: tuple[str, ...] = ()
    """For `ctx.first`: the signals whose `returns=` is no boolean."""


def beginning_of(step: Step) -> Beginning | None:
    """None unless this is the first step of a wait."""
    if not step.name.startswith(WAITS) or read_note(step)[0] is not None:
        return None
    try:
        return msgspec.convert(unpack_value(step.result), Beginning)
    except (ValueInvalid, msgspec.ValidationError):
        return None


def call_of(label: str) -> str:
    """The call and the name in the label of a wait's first step, such as "ctx.wait_for approval"."""
    ending = re.search(_LABEL_ENDING.pattern + "$", label)
    assert ending is not None  # it may be empty
    return label[: ending.start()]


def is_value_type(returns: Any) -> bool:
    """Whether a wait with this `returns=` needs a value, because True and False do not both fit the type."""
    return returns is not None and _booleans_in(returns) != {True, False}


def _booleans_in(annotation: Any) -> set[bool]:
    """`int` has none here: a handler that asks for a number does not mean an approval to count as 1."""
    annotation = bare(annotation)
    if annotation in (bool, Any, object):
        return {True, False}
    if get_origin(annotation) is Literal:
        return {choice for choice in get_args(annotation) if isinstance(choice, bool)}
    if is_union(annotation):
        return {boolean for member in get_args(annotation) for boolean in _booleans_in(member)}
    return set()


def needs_value(wait: Condition, steps: Iterable[Step]) -> bool:
    """Whether this open wait for a signal was begun with a `returns=` that is no boolean."""
    prefix = SIGNALS + wait.name
    for step in steps:
        if step.name.startswith(FIRST):
            beginning = beginning_of(step)
            if beginning is not None and beginning.since_ms == wait.since_ms and wait.name in beginning.typed_signals:
                return True
        elif step.name.startswith(prefix) and _LABEL_ENDING.fullmatch(step.name, len(prefix)):
            beginning = beginning_of(step)
            if beginning is not None and beginning.since_ms == wait.since_ms:
                return beginning.start == NEEDS_VALUE
    return False
