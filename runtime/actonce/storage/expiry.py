"""Deletes archived tasks whose retention has ended, a bounded number of rows at a time.

Each replica deletes its own rows. That is safe because it does so only under floors that it has read: whoever brings
the task's submission back after that finds it late, and it does not run again.

No floor lists the dead letters, which have no age limit. A replica that has missed a retry or a drop would bring its
dead letter back, and a second retry would repeat what the first has done. So the row that says how a dead letter has
ended stays while any replica is away.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from actonce.core.archive import LIVE, ArchiveRow, RowFlag
from actonce.core.events import Port
from actonce.model.failures import is_hook
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import FAILED, OPEN, REMOVED, Contents, read_contents, subject, task_key, task_label
from actonce.storage.id_filter import IdFilter
from actonce.storage.residency import Residency
from actonce.storage.retention import DEAD_LETTERS, Retention
from actonce_crdt import ERASED, MOVED, State, TaskState, fold_task

ROWS_PER_STEP = 256


def has_unknown_pins(archive: Archive) -> bool:
    """Whether a damaged open task may need the outcomes of others. One that could be dormant does not."""
    return any(not one.due_ms for one in archive.head.damaged_open.values())


class Expiry:
    """Sweeps the archive of one replica."""

    def __init__(self, *, state: State, archive: Archive, residency: Residency, retention: Retention) -> None:
        self._state = state
        self._archive = archive
        self._residency = residency
        self._retention = retention
        self._sweep: Iterator[None] | None = None
        self._swept_at = 0
        """The horizon of the last sweep."""
        self._needed_by_archived = IdFilter()
        """Any number of dead letters may need other tasks. One that is held by mistake goes in a later sweep."""
        self._needed_by_resident: frozenset[str] | None = None
        self.is_anyone_away: Port[Callable[[], bool]] = Port()
        """Whether a replica that is not with us may return with its archive."""
        self.expired = 0
        """Tasks deleted since the start."""

    @property
    def is_sweeping(self) -> bool:
        """Whether a sweep has begun and not ended."""
        return self._sweep is not None

    def step(self) -> None:
        """Continue the sweep. A new one starts when the horizon has moved, which is also when pins are reviewed."""
        self.review_pins()
        is_swept = self._sweep is None and (self._archive.is_empty or self._retention.horizon == self._swept_at)
        if is_swept or has_unknown_pins(self._archive):
            return
        if self._sweep is None:
            self._swept_at = self._retention.horizon
            self._sweep = self._visit_rows()
        for _ in range(ROWS_PER_STEP):
            if next(self._sweep, self) is self:
                self._sweep = None
                break
        self._archive.commit()

    def review_pins(self) -> None:
        """The resident tasks may have changed since `may_forget` was last called."""
        self._needed_by_resident = None

    def may_forget(self, task: str, contents: Contents) -> bool:
        """Whether the retention of a task outside the document has ended, and nothing needs it any more."""
        if self._state.knows(task) or not self._retention.has_expired(task, contents, self._retention.horizon):
            return False
        if not self._archive.head.complete:
            return False  # the row that needs it may be among the missing ones
        if self._needed_by_resident is None:
            self._needed_by_resident = frozenset(self._retention.dependencies(self._state.tasks.values()))
        if task in self._needed_by_resident or task in self._needed_by_archived:
            return False
        state, effects = fold_task(contents.records)
        if task_label(state, effects.values()) == OPEN:
            return False  # it is late, and every replica lists it until an operator decides
        if self._retention.waits_for_person(state) or self._may_be_dead_letter_elsewhere(state):
            return False
        if state.task is not None and task_key(state.task.parent) in self._archive.incomplete:
            return False  # its parent may be a dead letter
        return not self._retention.is_pinned(task, state, self._residency.task)

    def _may_be_dead_letter_elsewhere(self, state: TaskState) -> bool:
        if state.task is None or state.task.kind in self._retention.lasting.exempt:
            return False
        was_dropped = state.done is not None and state.done.how == "dropped"
        is_anyone_away = self.is_anyone_away.provider
        return (was_dropped or state.reopen is not None) and is_anyone_away is not None and is_anyone_away()

    def _visit_rows(self) -> Iterator[None]:
        """Yields after each row."""
        # A failed task that is resident now may be archived behind the listing, before its dependency is visited.
        needed = IdFilter(salt=self._swept_at)
        needed.update(self._retention.dependencies(self._state.tasks.values()))
        for row in self._pinning_rows():
            needed.update(self._retention.dependencies([fold_task(read_contents(row.data).records)[0]]))
            yield
        self._needed_by_archived = needed
        for kind, label in sorted(self._archive.head.rows):
            if label in (OPEN, LIVE, REMOVED):
                continue
            if kind in self._retention.lasting.chats and label not in (FAILED, ERASED, MOVED):
                continue  # these never expire, and there may be millions
            newest = self._swept_at - (self._retention.of_kind(kind) if kind else 0)
            for row in self._archive.by_state(kind, label):
                if row.stamp > newest:
                    break
                self._expire(row)
                yield

    def _pinning_rows(self) -> Iterator[ArchiveRow]:
        """The rows whose retry would need other tasks. A failure hook needs the task that it is for."""
        yield from self._archive.flagged(RowFlag.PINS)
        for kind, label in sorted(self._archive.head.rows):
            if is_hook(kind) and label in DEAD_LETTERS:
                yield from self._archive.by_state(kind, label)

    def _expire(self, listed: ArchiveRow) -> None:
        row = self._archive.get(listed.key)  # the listing may be several turns old
        if row is not None and self.may_forget(subject(row.key), read_contents(row.data)):
            self._archive.delete(row)
            self.expired += 1
