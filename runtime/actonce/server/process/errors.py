"""Exceptions on their way between a replica and its worker process.

One crosses as the record that a step would store. It gets a number, so that an error which comes back, such as that of
a step's function, is the original object with its traceback.
"""

from __future__ import annotations

import time  # noqa: TID251 - a worker process has no World
from dataclasses import dataclass
from itertools import count

from actonce.core.outage_errors import (
    ANSWER_LOST,
    CALL_VERDICT,
    REPLAYED,
    VERDICT,
    call_verdict,
    has_replayed_response,
    is_answer_lost,
    outage_wait_s,
)
from actonce.features.steps.diagnostics import WORKER_TRACEBACK
from actonce.features.steps.errors import RECORD, pack_error, rebuild_error, related


@dataclass(frozen=True, slots=True, kw_only=True)
class SentError:
    """An exception in a message."""

    number: int
    record: bytes
    traceback: str
    outage_wait_s: float | None
    """The copy cannot tell, if only the sender has imported the error's library."""
    call_verdict: str
    is_answer_lost: bool
    is_replayed: bool
    """Nor can it tell these three, because it lacks the errors that were being handled."""


class ErrorTable:
    """The errors that have crossed during one attempt, on one side. Any thread."""

    def __init__(self, *, home: str, is_worker: bool) -> None:
        self._home = home
        self._numbers = count(1 + is_worker, 2)
        self._errors: dict[int, Exception] = {}
        self._by_id: dict[int, int] = {}

    def send(self, error: Exception, *, traceback: str = "") -> SentError:
        """The form in which an error crosses."""
        number = self._by_id.get(id(error)) or self._add(next(self._numbers), error)
        return SentError(
            number=number,
            record=pack_error(error),
            traceback=traceback,
            outage_wait_s=outage_wait_s(error, time.time()),
            call_verdict=call_verdict(error).value,
            is_answer_lost=is_answer_lost(error),
            is_replayed=has_replayed_response(error),
        )

    def receive(self, sent: SentError) -> Exception:
        """The original of an error that has crossed before, or else a copy."""
        error = self._errors.get(sent.number)
        if error is None:
            error = rebuild_error(sent.record, self._home).error
            vars(error)[RECORD] = sent.record
            vars(error)[VERDICT] = sent.outage_wait_s
            vars(error)[CALL_VERDICT] = sent.call_verdict
            vars(error)[ANSWER_LOST] = sent.is_answer_lost
            vars(error)[REPLAYED] = sent.is_replayed
            self._add(sent.number, error)
        if sent.traceback:
            vars(error)[WORKER_TRACEBACK] = sent.traceback
        return error

    def causes(self, error: BaseException) -> tuple[int, ...]:
        """The numbers of the errors from which this one was raised, including its own."""
        return tuple(self._by_id[id(one)] for one in related(error, implicit=True) if id(one) in self._by_id)

    def get(self, number: int) -> Exception | None:
        """The error of this number, if it has reached this side."""
        return self._errors.get(number)

    def _add(self, number: int, error: Exception) -> int:
        self._errors[number] = error
        self._by_id[id(error)] = number
        return number
