"""Finds the errors that the functions of effects have raised, and counts the refusals in an archive row. Pure.

A declined card is stored as an effect that an operator has given up is: as *dismissed*. Only a note with the
function's error tells the two apart.
"""

from __future__ import annotations

from actonce.core.archive import ArchiveRow
from actonce.storage.archive_rows import DISMISSED, RowInvalid, read_contents, subject
from actonce_crdt import Note, State, ValueInvalid, is_dismissed, read_note, unpack_value

IS_REFUSAL = "is_refusal"
"""The key in a recorded error that says whether it proves that its effect has not happened."""


def recorded_errors(view: State, task: str) -> dict[str, bytes]:
    """Return the latest error of each effect's function. It is empty if the function has been called again since."""
    notes = [step for step in view.steps_of(task) if read_note(step)[0] is Note.EFFECT_RAISED]
    notes.sort(key=lambda note: (note.stamp, note.author))
    return {read_note(note)[1]: note.result for note in notes}


def count_refusals(row: ArchiveRow) -> int:
    """Count the dismissed effects of a row whose errors are marked as refusals."""
    if DISMISSED not in row.effects:
        return 0
    try:
        view = read_contents(row.data).view()
        errors = recorded_errors(view, subject(row.key))
        dismissed = [key for key, effect in view.effects.items() if is_dismissed(effect)]
        records = [unpack_value(errors[key]) for key in dismissed if errors.get(key)]
    except RowInvalid, ValueInvalid:  # the row is damaged
        return 0
    return sum(isinstance(record, dict) and record.get(IS_REFUSAL) is True for record in records)
