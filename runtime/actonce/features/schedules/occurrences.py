"""The tasks of schedules: their ids, which are unfinished, and which must not run because their schedule is gone."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from actonce.features.schedules.store import HEADS, ScheduleStore, Stored
from actonce.model.schedule import STORED_MARK, Schedule, occurrence_text
from actonce.storage.ledger import Ledger
from actonce.tasks.executor import Executor
from actonce_crdt import place

NOT_BEFORE_MS = 1
"""Tells an occurrence from a user's message. Its real time would make it wait for an owner whose clock is behind."""

_TASK = re.compile(rf"[^/:]+{STORED_MARK}(\w{{20}}):(\w{{12}}):([\dT:-]{{19}}Z)")
_HEAD = place("m", HEADS)


@dataclass(frozen=True, slots=True)
class StoredSchedule(Schedule):
    """A stored schedule as the `Scheduler` takes it. Its `name` is the id."""

    stored: Stored

    @classmethod
    def of(cls, stored: Stored) -> StoredSchedule:
        definition = stored.definition
        return cls(stored.id, definition.rhythm(stored.head.created), definition.missed, definition.overlap, stored)

    @property
    def kind(self) -> str:
        return self.stored.definition.kind

    def task(self, occurrence: int) -> str:
        return f"{self.kind}{STORED_MARK}{self.name}:{self.stored.head.generation}:{occurrence_text(occurrence)}"

    def payload(self, occurrence: int) -> bytes:
        return self.stored.definition.payload


class Occurrence(NamedTuple):
    """What the id of its task says."""

    schedule: str
    generation: str
    unix_s: int


def read_occurrence(task: str) -> Occurrence | None:
    found = _TASK.fullmatch(task) if STORED_MARK in task else None
    try:
        return Occurrence(found[1], found[2], int(datetime.fromisoformat(found[3]).timestamp())) if found else None
    except ValueError:  # a caller's key may look like anything
        return None


def reminders_topic(conversation: str) -> str:
    """What a reader watches, in place of a task, to hear of any occurrence in a conversation."""
    return f"\0{conversation}"


class Occurrences:
    """The unfinished occurrences, as one replica knows them."""

    def __init__(self, *, ledger: Ledger, store: ScheduleStore, executor: Executor) -> None:
        self._ledger = ledger
        self._store = store
        self._executor = executor
        self._open: dict[str, dict[str, Occurrence]] = {}

    def unfinished(self, schedule: str) -> dict[str, Occurrence]:
        """Those of all its generations, by task."""
        return dict(self._open.get(schedule, {}))

    def busy_schedules(self) -> list[str]:
        """List the schedules that have an unfinished occurrence."""
        return list(self._open)

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new entries. A handler stops in the turn that reads its deletion, so before that is acknowledged."""
        for key in keys:
            if STORED_MARK in key:
                self._track(key)
            elif self._open and key.startswith(_HEAD):
                self._stop_withdrawn(key.removeprefix(_HEAD))

    def topics(self, keys: Iterable[str]) -> Iterator[str]:
        """The `reminders_topic` of each occurrence among these keys."""
        return (reminders_topic(self._ledger.task(key).conversation) for key in keys if read_occurrence(key))

    def is_withdrawn(self, task: str) -> bool:
        """Whether this task is an occurrence that must not run."""
        occurrence = read_occurrence(task)
        if occurrence is None:
            return False
        state = self._ledger.task(task)
        head = self._store.head(occurrence.schedule, partial=True)
        if not head.revision:
            return False
        if state.turn is not None and head.era < self._store.era(state.turn.conversation, partial=True):
            return True
        return occurrence.generation != head.generation and task not in head.spared

    def _track(self, task: str) -> None:
        occurrence = read_occurrence(task)
        if occurrence is None:
            return
        state = self._ledger.tasks.resident.get(task)
        tasks = self._open.setdefault(occurrence.schedule, {})
        if state is not None and state.task is not None and state.done is None:
            tasks[task] = occurrence
        else:
            tasks.pop(task, None)
        if not tasks:
            del self._open[occurrence.schedule]

    def _stop_withdrawn(self, schedule: str) -> None:
        for task in self.unfinished(schedule):
            if self._executor.has(task) and self._ledger.task(task).done is None and self.is_withdrawn(task):
                self._executor.cancel(task)
