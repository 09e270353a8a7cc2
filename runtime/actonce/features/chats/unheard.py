"""The turns whose client has left before it got any answer, so that its retry finds them. Pure.

Many clients repeat a request that has timed out, and give it neither a key nor a sign that it is a repeat.
"""

from __future__ import annotations

from typing import NamedTuple

from actonce_crdt import Note, Step, note_fields, read_note, stamp_wall_s, unpack_value

UNHEARD_ENDING = note_fields(Note.UNHEARD, "", "")[0]
"""Of the name of such a note."""
RETRY_WITHIN_S = 90.0
"""LangChain.js pauses for up to 64 s."""


class _Mark(NamedTuple):
    stamp: int
    is_unheard: bool


class Unheard:
    """An index of the recent notes `UNHEARD`, of which a turn's latest counts."""

    def __init__(self) -> None:
        self._marks: dict[str, dict[str, _Mark]] = {}
        """By the request's fingerprint and the task. What was noted last comes last."""

    def add(self, note: Step) -> None:
        fingerprint = read_note(note)[1]
        mark = _Mark(note.stamp, unpack_value(note.result) is True)
        marks = _recent(self._marks.pop(fingerprint, {}), stamp_wall_s(note.stamp))
        self._marks[fingerprint] = marks | {note.task: max(mark, marks.get(note.task, mark))}
        while not _recent(self._marks[oldest := next(iter(self._marks))], stamp_wall_s(note.stamp)):
            del self._marks[oldest]

    def tasks(self, fingerprint: str, wall_s: float) -> list[str]:
        """The turns that may still get a retry with this fingerprint."""
        return [task for task, mark in _recent(self._marks.get(fingerprint, {}), wall_s).items() if mark.is_unheard]


def _recent(marks: dict[str, _Mark], wall_s: float) -> dict[str, _Mark]:
    return {task: mark for task, mark in marks.items() if wall_s - stamp_wall_s(mark.stamp) < RETRY_WITHIN_S}
