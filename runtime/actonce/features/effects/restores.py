"""Tells which tasks may have acted without a record, because the mesh was restored from a backup.

A task that was open at the time of the backup may have sent an effect afterwards. The restored mesh lacks that intent,
and would send the effect again. So the effects of such a task are looked up, or put in doubt, before they are sent.

The replica that bootstraps a mesh from an imported journal writes a *mark* into the agent's memory, so that all
replicas have it. The mark covers the tasks that were submitted before it. It also covers their children, whose keys are
the same as in the history that was lost. A replica that recovers the roster writes a mark too, since the lost voters
may have gone on without the survivors.
"""

from __future__ import annotations

from typing import NamedTuple

from actonce.features.memory.service import Memory
from actonce.model.writes import Put
from actonce.storage.ledger import Ledger
from actonce_crdt import pack_value, place, stamp_wall_s, unpack_value

RESTORES = "\x02restores"
"""The name of the map in memory whose member "all" holds the list of marks."""
_KEY = place("m", RESTORES, "all")


class Restore(NamedTuple):
    """The span of time whose records are lost."""

    stamp: int
    """The stamp of the mark, which ends the span."""
    backup_s: float
    """The unix time of the backup, or 0 after a recovery of the roster."""


class Restores:
    """The restores of this mesh, as one replica knows them."""

    def __init__(self, *, ledger: Ledger, memory: Memory, backup_s: float | None) -> None:
        """`backup_s` is when the backup was made from which our journal was imported, if it was."""
        self._ledger = ledger
        self._memory = memory
        self._backup_s = backup_s
        self._known: list[Restore] = []
        self._read_at = -1
        """The number of the archive's head when the marks in `_known` were read."""

    def found(self, *, has_open_tasks: bool) -> None:
        """Write the mark if this replica has just bootstrapped ("founded") its mesh from a backup with open tasks."""
        backup_s = self._backup_s
        self._backup_s = None
        if backup_s is not None and (has_open_tasks or any(self._ledger.dormant.entries())):
            self.mark(backup_s)

    def mark(self, backup_s: float) -> None:
        """Record that the known tasks may have acted since this unix time. A failed one may have been retried."""
        marks = [list(restore) for restore in self._read()]
        marks.append([self._ledger.stamp(), backup_s])
        value = pack_value(marks)
        seen = self._memory.store.place_state(_KEY, partial=True).context()
        self._memory.write([Put(shape="m", name=RESTORES, member="all", value=value, seen=seen)], "")

    def of(self, task: str) -> Restore | None:
        """Return the span in which this task may have acted unrecorded, if there is one."""
        ledger = self._ledger
        # Every effect asks this. The marks can only have changed if the archive has, or if the document holds one.
        if self._read_at != ledger.archive.head.number or _KEY in ledger.state.place_states:
            self._read_at = ledger.archive.head.number
            self._known = self._read()
        if not self._known:
            return None
        covering = [restore for restore in self._known if self._was_open(task, restore)]
        if not covering:
            return None
        return Restore(stamp=max(covering).stamp, backup_s=min(restore.backup_s for restore in covering))

    def _was_open(self, task: str, restore: Restore) -> bool:
        """Whether the task, or one that it descends from, was in the backup and due before the restore."""
        while task and (submission := self._ledger.task(task).task) is not None:
            if submission.stamp < restore.stamp:
                return submission.not_before_ms / 1000 <= stamp_wall_s(restore.stamp)
            task = submission.parent
        return False

    def _read(self) -> list[Restore]:
        writes = self._memory.store.place_state(_KEY, partial=True).live
        return [Restore(*mark) for write in writes for mark in unpack_value(write.value)]
