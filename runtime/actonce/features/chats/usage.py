"""The tokens that the model calls of a task have used, as loose notes. They are kept even if inputs are not."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from actonce.features.steps.diagnostics import Began, CallLog, Ended
from actonce.features.steps.token_counts import TokenCounts, as_count
from actonce.features.waits.questions import Question, notes_in
from actonce_crdt import Note, Step, ValueInvalid, pack_value, read_note, unpack_value

_UNLISTED = 0
"""In place of the number of a call, so that the dashboard does not count it a second time."""
_MODEL_CHARS_MAX = 200


class Usage(NamedTuple):
    """Numbers of tokens."""

    input_tokens: int = 0
    output_tokens: int = 0


class UsageLog(CallLog):
    """The call log of a chat's turn. A step's own usage counts unless a call inside it has reported some."""

    def __init__(
        self,
        now: Callable[[], float],
        write: Callable[[Note, str, bytes], None],
        *,
        note_usage: Callable[[Ended], None],
        records_inputs: bool,
    ) -> None:
        super().__init__(now, write)
        self._note_usage = note_usage
        self._records_inputs = records_inputs
        self._calls: dict[object, Began] = {}
        self._counted_steps: set[str] = set()

    def report(self, call: object, event: Began | Ended) -> None:
        if self._records_inputs:
            super().report(call, event)
        if isinstance(event, Began):
            self._calls[call] = event
            return
        began = self._calls.pop(call, None)
        if began is not None and event.usage and not (began.is_step and began.step in self._counted_steps):
            self._counted_steps.add(began.step)
            self._note_usage(event)


def model_of(call: Ended) -> str:
    """Return the name under which a call's tokens are counted. It may come from a provider or a task's payload."""
    name = call.model[:_MODEL_CHARS_MAX]
    return name if name.isprintable() else ascii(name)


def pack_usage(call: Ended, model: str) -> bytes:
    """Encode a `Note.CALL_ENDED`. The model and the cached tokens come last, since a stored note may lack them."""
    return pack_value([_UNLISTED, 0.0, call.usage, "", "", False, model, call.cached_tokens])


def noted_usage(steps: Iterable[Step]) -> Iterator[tuple[str, TokenCounts]]:
    """Yield the model and the tokens of each call. The model is "" if the call has named none."""
    for step in steps:
        if read_note(step)[0] is not Note.CALL_ENDED:
            continue
        with suppress(ValueInvalid, ValueError, TypeError, AttributeError):  # a faulty entry must not cost the others
            number, _duration, usage, _error, _traceback, _is_interrupted, *newer = unpack_value(step.result)
            if number == _UNLISTED:
                model, cached, *_ = newer or ("", 0)  # a shorter note has neither
                sent, received = as_count(usage.get("input_tokens")), as_count(usage.get("output_tokens"))
                yield str(model), TokenCounts(sent, as_count(cached), received)


def usage_between(steps: Sequence[Step], start: int, end: int | None = None) -> Usage:
    """Between the questions with these numbers."""
    asked = [(step.stamp, question.number) for step in steps for _, question in notes_in([step], Question)]
    since = min((stamp for stamp, number in asked if number == start), default=0)
    until = min((stamp for stamp, number in asked if number == end), default=math.inf)
    return _usage_in(step for step in steps if since < step.stamp < until)


def _usage_in(steps: Iterable[Step]) -> Usage:
    """The sum over these entries of a turn."""
    calls = [counts for _, counts in noted_usage(steps)]
    return Usage(sum(call.input_tokens for call in calls), sum(call.output_tokens for call in calls))
