"""The part of the ledger that steps use. A dry run has a stand-in for it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from actonce_crdt import EffectState, EntryId, Record, Step, TaskState


class StepRecords(Protocol):
    """The step records of a `State`."""

    @property
    def ignored(self) -> Mapping[str, Mapping[EntryId, Record]]: ...

    @property
    def effects(self) -> Mapping[str, EffectState]: ...

    def steps_of(self, task: str, /) -> Sequence[Step]: ...


class StepLog(Protocol):
    """Reads and writes step records. See `Ledger`."""

    name: str
    next_clock: int
    durable_clock: int

    @property
    def state(self) -> StepRecords: ...

    def view_of(self, task: str, /) -> StepRecords: ...

    def task(self, task: str, /) -> TaskState: ...

    def stamp(self) -> int: ...

    def write(self, record: Step, /) -> int: ...
