"""Deletes archived tasks whose retention has ended, a bounded number of rows at a time.

Each replica deletes its own rows. That is safe because it does so only under floors that it has read: whoever brings
the task's submission back after that finds it late, and it does not run again.
"""

from __future__ import annotations

from collections.abc import Iterator

from actonce.core.archive import LIVE, ArchiveRow, RowFlag
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import OPEN, REMOVED, Contents, read_contents, subject, task_label
from actonce.storage.residency import Residency
from actonce.storage.retention import Retention
from actonce_crdt import State, fold_task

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
        self._needed_by_archived: frozenset[str] = frozenset()
        self._needed_by_resident: frozenset[str] | None = None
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
        if self._needed_by_resident is None:
            self._needed_by_resident = frozenset(self._retention.dependencies(self._state.tasks.values()))
        if task in self._needed_by_resident or task in self._needed_by_archived:
            return False
        state, effects = fold_task(contents.records)
        if task_label(state, effects.values()) == OPEN:
            return False  # it is late, and every replica lists it until an operator decides
        return not self._retention.is_pinned(task, state, self._residency.task)

    def _visit_rows(self) -> Iterator[None]:
        """Yields after each row."""
        # A failed task that is resident now may be archived behind the listing, before its dependency is visited.
        needed = set(self._retention.dependencies(self._state.tasks.values()))
        for row in self._archive.flagged(RowFlag.PINS):
            needed.update(self._retention.dependencies([fold_task(read_contents(row.data).records)[0]]))
            yield
        self._needed_by_archived = frozenset(needed)
        for kind, label in sorted(self._archive.head.rows):
            if label in (OPEN, LIVE, REMOVED):
                continue
            newest = self._swept_at - (self._retention.of_kind(kind) if kind else 0)
            for row in self._archive.by_state(kind, label):
                if row.stamp > newest:
                    break
                self._expire(row)
                yield

    def _expire(self, listed: ArchiveRow) -> None:
        row = self._archive.get(listed.key)  # the listing may be several turns old
        if row is not None and self.may_forget(subject(row.key), read_contents(row.data)):
            self._archive.delete(row)
            self.expired += 1
