"""Reads a task's diagnostic notes, and finds the entry of its history that each one explains. Read-only."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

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
    """Those of one task. Add its entries oldest first."""

    def __init__(self) -> None:
        self._all: list[Diagnosis] = []
        self._open: dict[tuple[str, int], Diagnosis] = {}
        """By author and number."""
        self._steps: dict[tuple[str, int, str], Diagnosis] = {}
        """The latest call of a step's function, by author, epoch and label."""
        self._failures: dict[tuple[str, int], Diagnosis] = {}
        """By author and epoch."""

    def add(self, record: Record) -> None:
        """Take the next entry."""
        explained = None
        if isinstance(record, Step) and is_diagnostic(record):
            with suppress(ValueInvalid, ValueError, TypeError):  # one faulty entry must not cost the whole history
                self._add_note(record)
        elif isinstance(record, Step):
            explained = self._steps.pop((record.author, record.epoch, record.name), None)
        elif isinstance(record, Try) or (isinstance(record, Done) and not record.ok and not record.how):
            explained = self._failures.pop((record.author, record.epoch), None)
        if explained is not None:
            explained.record = record
        if isinstance(record, Claim | Try | Done):
            for call in self._open.values():
                call.is_interrupted = True

    def _add_note(self, record: Step) -> None:
        content: Any = unpack_value(record.result)
        writer = (record.author, record.base_epoch)
        match read_note(record)[0]:
            case Note.TRACEBACK:
                self._failures[writer] = Diagnosis(record=record, traceback=str(content))
                self._all.append(self._failures[writer])
            case Note.CALL_BEGAN:
                number, label, is_step, packed, *_ = content
                call = self._open[record.author, number] = Diagnosis(record=record, input=packed)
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
        """A step without arguments stands for the first call in it, as those of the adapters do. Tokens count once."""
        merged = set()
        for call in self._all:
            if any(inner.usage for inner in call.inner):
                call.usage = None
            if call.inner and not call.input and (call.error or not call.inner[0].error):
                call.input = call.inner[0].input
                call.usage = call.usage or call.inner[0].usage
                merged.add(call.inner[0])
        return {one.record: one for one in self._all if one not in merged}


def without_diagnostics(records: Iterable[Record]) -> list[Record]:
    """The other entries, and the errors of the calls of effects' functions."""
    return [one for one in records if not (isinstance(one, Step) and is_diagnostic(one)) or _is_failed_call(one)]


def _is_failed_call(step: Step) -> bool:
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
