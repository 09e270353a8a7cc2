"""Reads from a task's entries which children it has begun to spawn. Pure."""

from __future__ import annotations

from actonce.features.replay.recorded import BEGINNING
from actonce.features.replay.records import CHILD, Record
from actonce_crdt import Note, State, Step, read_note


def children_of(view: State, task: str) -> list[str]:
    """The ids of the child tasks that a task has begun to spawn."""
    return [read_note(step)[1] for step in view.steps_of(task) if is_spawn(step)]


def is_spawn(step: Step) -> bool:
    """Whether this entry stands for a child task."""
    note, subject, _ = read_note(step)
    if note is not Note.BEGAN or not step.result:
        return False
    return Record.unpack(subject, step.result, BEGINNING).group.type == CHILD
