"""What the first step of a wait records, as reports read it. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from actonce.features.replay.recorded import FIRST, FIRST_WITH_APPROVAL, IN_BRANCH, SIGNALS, WAITS
from actonce.features.waits.terms import Terms
from actonce_crdt import Condition, Step, ValueInvalid, read_note, unpack_value

_LABEL_ENDING = re.compile(rf"({IN_BRANCH})?(#\d+)?(:began|:retry \d+)?")
"""What may follow the name of a wait in the label of its first step."""
NOT_RECORDED = -1
"""The `posts` of a `ctx.first` that began without a wait for a message. A deploy may have added one since."""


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
    posts: int = NOT_RECORDED
    """For `ctx.first`: the `start` of its wait for a message."""


class Begun(NamedTuple):
    """A wait for a signal that has begun."""

    label: str
    stamp: int
    since_ms: int
    terms: Terms


def beginning_of(step: Step) -> Beginning | None:
    """None unless this is the first step of a wait."""
    if not step.name.startswith(WAITS) or read_note(step)[0] is not None:
        return None
    try:
        return msgspec.convert(unpack_value(step.result), Beginning)
    except ValueInvalid, msgspec.ValidationError:
        return None


def call_of(label: str) -> str:
    """The call and the name in the label of a wait's first step, such as "ctx.wait_for approval"."""
    ending = re.search(_LABEL_ENDING.pattern + "$", label)
    assert ending is not None  # it may be empty
    return label[: ending.start()]


def waits_for_signal(steps: Iterable[Step], name: str) -> Iterator[Begun]:
    """Yield each `ctx.wait_for` of this name among the steps, and each `ctx.first` whose approval has this name."""
    calls = (SIGNALS + name, FIRST_WITH_APPROVAL + name)
    for step in steps:
        if step.name.startswith(calls):
            is_first_step = any(
                step.name.startswith(call) and _LABEL_ENDING.fullmatch(step.name, len(call)) for call in calls
            )
            if is_first_step and (beginning := beginning_of(step)) is not None:
                yield Begun(beginning.label, step.stamp, beginning.since_ms, Terms(beginning.start))


def races(steps: Iterable[Step]) -> Iterator[Begun]:
    """Yield each `ctx.first` among the steps, without terms, since those hold only for its approval."""
    for step in steps:
        if step.name.startswith(FIRST) and (beginning := beginning_of(step)) is not None:
            yield Begun(beginning.label, step.stamp, beginning.since_ms, Terms.NONE)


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
                return Terms.NEEDS_VALUE in Terms(beginning.start)
    return False
