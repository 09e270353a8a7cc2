"""The archive rows of the resident tasks, with their totals. There may be too many to scan."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, MutableMapping
from typing import Any

from actonce.core.archive import ArchiveRow, RowFlag
from actonce.core.events import Event
from actonce.storage.refusals import count_refusals


class ResidentRows(MutableMapping[str, ArchiveRow]):
    """Task id -> its row. The totals are the part of those in `ArchiveHead` that the state in RAM supersedes."""

    def __init__(self) -> None:
        self._rows: dict[str, ArchiveRow] = {}
        self.groups: Counter[tuple[str, str]] = Counter()
        """The number of rows by kind and state."""
        self.awaiting: Counter[tuple[str, str]] = Counter()
        """The number of open rows by kind and `OpenTask.awaits`."""
        self.effects: Counter[str] = Counter()
        """The number of effects by state."""
        self.refusals = 0
        """How many of the dismissed effects are refusals."""
        self.disputed: set[str] = set()
        """The tasks whose rows have `RowFlag.DISPUTED`."""
        self.resized: Event[[str, int]] = Event()
        """The row of this task has grown by so many bytes, or shrunk if they are negative."""

    def __getitem__(self, task: str) -> ArchiveRow:
        return self._rows[task]

    def get(self, task: str, default: Any = None) -> Any:
        return self._rows.get(task, default)

    def __contains__(self, task: object) -> bool:
        return task in self._rows

    def __iter__(self) -> Iterator[str]:
        return iter(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    def __setitem__(self, task: str, row: ArchiveRow) -> None:
        if task in self._rows:
            self._count(task, self._rows[task], -1)
        self._rows[task] = row
        self._count(task, row, 1)

    def __delitem__(self, task: str) -> None:
        self._count(task, self._rows.pop(task), -1)

    def size_of(self, task: str) -> int:
        """The bytes of a task's row; 0 if it has none."""
        row = self._rows.get(task)
        return len(row.data) if row is not None else 0

    def _count(self, task: str, row: ArchiveRow, sign: int) -> None:
        self.groups[row.kind, row.state] += sign
        if row.open_task is not None:
            self.awaiting[row.open_task.kind, row.open_task.awaits] += sign
        for label in row.effects.split(",") if row.effects else ():
            self.effects[label] += sign
        if row.flags & RowFlag.DISPUTED:
            self.refusals += sign * count_refusals(row)
        if sign < 0:
            self.disputed.discard(task)
        elif row.flags & RowFlag.DISPUTED:
            self.disputed.add(task)
        self.resized.emit(task, sign * len(row.data))
