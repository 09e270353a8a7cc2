"""Reads a task's diagnostic notes, and finds the entry of its history that each one explains. Read-only.

A *diagnostic note* is a `Step` entry that is written for an operator. It says that a call began (with its input), that
a call ended (with its duration, tokens and error), or it holds the traceback of a failed attempt. The notes are written
before the entry that they explain. For example, a step leaves `CALL_BEGAN`, `CALL_ENDED` and then its result. This
module joins the two notes into one `Diagnosis`, which the timeline shows at that result.

The notes hold these values. `features/steps/diagnostics.py` writes the two lists, to which a later release may append.

    CALL_BEGAN  [number of the call, label of the step in which it runs, whether it is that step's own function, input]
    CALL_ENDED  [number of the call, duration in seconds, tokens, error, traceback, whether it was interrupted]
    TRACEBACK   the text

A note and its entry are matched by their writer, which is an author and the epoch of its claim. The notes are loose, so
they have that epoch in `base_epoch`. A result or a failure has the same number in `epoch`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeGuard

from actonce.features.replay.recorded import FAILED_CALL
from actonce_crdt import Claim, Done, Note, Record, Step, Try, ValueInvalid, is_diagnostic, read_note, unpack_value


@dataclass(eq=False, slots=True, kw_only=True)
class Diagnosis:
    """What is known of one call, or of one failed attempt."""

    record: Record
    """Where it is shown: at the step's result or the attempt's failure, or else at its own first note."""
    input: bytes = b""
    duration_s: float | None = None
    usage: dict[str, int] | None = None
    error: str = ""
    traceback: str = ""
    is_interrupted: bool = False
    inner: list[Diagnosis] = field(default_factory=list)
    """The calls that a step's function has observed."""


class Diagnoses:
    """Collects the diagnoses of one task. Add its entries oldest first."""

    def __init__(self) -> None:
        self._all: list[Diagnosis] = []
        self._open: dict[tuple[str, int], Diagnosis] = {}
        """The calls that have begun and not ended, by author and number."""
        self._steps: dict[tuple[str, int, str], Diagnosis] = {}
        """The latest call of a step's function, by author, epoch and label."""
        self._failures: dict[tuple[str, int], Diagnosis] = {}
        """The tracebacks that still lack the entry of their failure, by author and epoch."""

    def add(self, record: Record) -> None:
        """Take the next entry."""
        explained = None
        if isinstance(record, Step) and is_diagnostic(record):
            with suppress(ValueInvalid, ValueError, TypeError):  # one faulty entry must not cost the whole history
                self._add_note(record)
        elif isinstance(record, Step):
            explained = self._steps.pop((record.author, record.epoch, record.name), None)
        elif _is_handler_failure(record):
            explained = self._failures.pop((record.author, record.epoch), None)
        if explained is not None:
            explained.record = record
        if isinstance(record, Claim | Try | Done):  # the run that made the open calls is over
            for call in self._open.values():
                call.is_interrupted = True

    def _add_note(self, record: Step) -> None:
        content: Any = unpack_value(record.result)
        writer = (record.author, record.base_epoch)  # `add` finds the same pair as (author, epoch)
        match read_note(record)[0]:
            case Note.TRACEBACK:
                self._failures[writer] = Diagnosis(record=record, traceback=str(content))
                self._all.append(self._failures[writer])
            case Note.CALL_BEGAN:
                number, label, is_step, packed, *_ = content
                call = Diagnosis(record=record, input=packed)
                self._open[record.author, number] = call
                self._all.append(call)
                if is_step:
                    self._steps[*writer, label] = call
                elif (enclosing := self._steps.get((*writer, label))) is not None:
                    enclosing.inner.append(call)
            case Note.CALL_ENDED:
                number, *fields = content
                if (ended := self._open.pop((record.author, number), None)) is not None:
                    ended.duration_s, ended.usage, ended.error, ended.traceback, ended.is_interrupted, *_ = fields

    def by_record(self) -> dict[Record, Diagnosis]:
        """Return the diagnoses by the entry at which each is shown.

        A step without arguments, such as those of the adapters, is merged with the first call inside it, and shows that
        call's input. Tokens are shown only once: at the inner calls, or at the step that stands for one.
        """
        merged = set()
        for call in self._all:
            if any(inner.usage for inner in call.inner):
                call.usage = None
            if not call.inner or call.input:
                continue
            first = call.inner[0]
            would_hide_error = first.error and not call.error
            if not would_hide_error:
                call.input = first.input
                call.usage = call.usage or first.usage
                merged.add(first)
        return {diagnosis.record: diagnosis for diagnosis in self._all if diagnosis not in merged}


def _is_handler_failure(record: Record) -> TypeGuard[Try | Done]:
    """Whether the entry says that the handler has failed, in one attempt or for good."""
    if isinstance(record, Done):
        return not record.ok and not record.how  # with a `how`, something else has ended it, such as a cancellation
    return isinstance(record, Try)


def without_diagnostics(records: Iterable[Record]) -> list[Record]:
    """Return the entries without the diagnostic notes, but keep the errors of the calls of effects' functions."""
    kept = []
    for record in records:
        is_left_out = isinstance(record, Step) and is_diagnostic(record) and not _is_failed_call(record)
        if not is_left_out:
            kept.append(record)
    return kept


def _is_failed_call(step: Step) -> bool:
    """Whether this note holds the error of one call of an effect's function.

    `Note.DOUBTED` serves for two errors. Under the effect's key, it says why the effect is in doubt. Under
    `FAILED_CALL` and that key, it says why one call failed, whether or not a doubt followed.
    """
    return read_note(step)[0] is Note.DOUBTED and step.name.startswith(FAILED_CALL)


def traceback_at(records: Sequence[Record], failure: Try | Done | None) -> str | None:
    """The traceback of this failure in a task's history, if it was recorded."""
    if failure is None or (isinstance(failure, Done) and failure.ok):
        return None
    diagnoses = Diagnoses()
    for record in records:
        if not isinstance(record, Step) or read_note(record)[0] is Note.TRACEBACK:
            diagnoses.add(record)
    found = diagnoses.by_record().get(failure)
    return found.traceback if found is not None else None
