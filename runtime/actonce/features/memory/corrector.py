"""Writes the corrections for tasks with several outcomes while those tasks are in the document.

Every member writes the corrections that it finds missing, so none depends on a particular replica. The archive applies
the same ones whenever it writes a task's row (`ArchivedMemory.correct`). That covers an outcome that arrives in a
peer's row, and a task that leaves the document before it was looked at here.
"""

from __future__ import annotations

from collections.abc import Iterable

from actonce.core.events import Event
from actonce.features.memory.store import MemoryStore
from actonce.storage.ledger import Ledger
from actonce_crdt import Done, Lost, MemoryWrite, Void, corrections, losing_writes, parse_place
from actonce_crdt.memory.spans import union
from actonce_crdt.memory.state import join_places, join_voids, lift_write, split_void

TURN_ENTRIES = 500
"""Tasks and corrections after which a turn ends."""


class Corrector:
    """The tasks whose losing outcomes may still count, on one replica."""

    def __init__(self, *, ledger: Ledger, store: MemoryStore) -> None:
        self._ledger = ledger
        self._store = store
        self._pending: dict[str, None] = {}
        self.work_found: Event[[]] = Event()
        """`pump` has something to do."""

    def changed(self, keys: Iterable[str]) -> None:
        """Entries of these keys arrived."""
        state = self._ledger.state
        for task in filter(state.has_written, () if self._ledger.read_only else keys):
            outcomes = {one for one in state.entries_of_task(task).values() if isinstance(one, Done)}
            if len(outcomes) > 1:
                self._pending[task] = None
                self.work_found.emit()

    def pump(self) -> None:
        """Write a bounded number of the missing corrections."""
        if not self._pending:
            return
        voids: list[Void] = []
        done = 0
        while self._pending and done < TURN_ENTRIES:
            task = next(iter(self._pending))
            del self._pending[task]
            done += 1
            for written in losing_writes(self._ledger.state.history(task)):
                for correction in corrections(written):
                    done += 1
                    if isinstance(correction, Void):
                        voids.append(correction)
                    elif self._changes_place(correction):
                        self._ledger.write(correction)
        for void in join_voids(voids):
            for part in split_void(void) if self._changes_counter(void) else ():
                self._ledger.write(part)
        if self._pending:
            self.work_found.emit()

    def _changes_place(self, correction: MemoryWrite | Lost) -> bool:
        state = self._store.place_state(correction.key, partial=True)
        after = join_places(state, lift_write(correction))
        return (after.seen, after.lost) != (state.seen, state.lost)

    def _changes_counter(self, void: Void) -> bool:
        parsed = parse_place(void.key)
        if parsed is None:
            return False
        for known in self._store.tally(parsed[1], partial=True).voids:
            if (known.author, known.journal) == (void.author, void.journal):
                return (union((known.plus, void.plus)), union((known.minus, void.minus))) != (known.plus, known.minus)
        return True
