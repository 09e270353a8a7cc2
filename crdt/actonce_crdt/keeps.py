"""Finds the *keeps* of a task: the failures that have kept some of its writes to memory.

A task lowers a balance, pays, and then fails. Its failure keeps that write, and lists it in `Written` entries as a
success does. An operator's retry then leaves the write out. So the outcomes of one task form *generations*: the first
failure has generation 0, and a run that knows of it has generation 1.

A `Note.KEPT` describes a keep. Notes take effect at once, whereas an outcome may be proposed and never published. So
the note names the stamps between which its `Written` entries lie, and counts only if one of those is present.
"""

from collections.abc import Iterable
from typing import NamedTuple

from .entries import Done, Record, Step
from .memory.entries import Written
from .step import Note, read_note


class Keep(NamedTuple):
    """One failure that has kept writes. Of two in one generation, the greater counts."""

    generation: int
    stamp: int
    """That of the last part of its note."""
    author: str
    written: tuple[Written, ...]


def keep_subject(generation: int, after: int, before: int) -> str:
    """Return the subject of the note for a keep whose `Written` entries lie between these stamps."""
    return f"{generation} {after} {before}"


def keeps_among(records: Iterable[Record]) -> list[Keep]:
    """Return the keeps among the entries of one task, in order."""
    records = list(records)
    written = sorted({one for one in records if type(one) is Written}, key=lambda one: one.stamp)
    keeps = set()
    for note, subject in _notes(records, Note.KEPT):
        generation, after, before = map(int, subject.split())
        if its_own := tuple(one for one in written if one.author == note.author and after < one.stamp < before):
            keeps.add(Keep(generation, note.stamp, note.author, its_own))
    return sorted(keeps, key=lambda keep: keep[:3])


def counted_keeps(keeps: Iterable[Keep]) -> list[Keep]:
    """Return the last of each generation among these ordered keeps. Only two sides of a partition can make a second."""
    return list({keep.generation: keep for keep in keeps}.values())


def stated_generation(success: Done, records: Iterable[Record]) -> int | None:
    """Return the generation of a success, or None if it states none. Under the majority guard none does."""
    for note, subject in _notes(records, Note.GENERATION):
        generation, epoch = map(int, subject.split())
        if (note.author, epoch) == (success.author, success.epoch):
            return generation
    return None


def _notes(records: Iterable[Record], wanted: Note) -> Iterable[tuple[Step, str]]:
    """Yield the notes of one kind with their subjects, without the leading parts of a long one, which have none."""
    for step in (one for one in records if type(one) is Step):
        note, subject, _ = read_note(step)
        if note is wanted and subject:
            yield step, subject
