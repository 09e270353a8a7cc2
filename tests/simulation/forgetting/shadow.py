"""What a mesh would know if it had never forgotten anything: the fold of all entries that ever reached a disk."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from actonce.engine.engine import Engine
from actonce.sim.cluster import Cluster
from actonce_crdt import (
    Change,
    Cursor,
    Done,
    EntryId,
    EntryInvalid,
    Gift,
    Mark,
    MemoryWrite,
    QuotaState,
    Record,
    State,
    Tally,
    Task,
    corrections,
    decode,
    losing_writes,
)
from actonce_crdt.memory.clears import key_name

LIVES = (MemoryWrite, Tally, Cursor, Gift, Mark)
"""Of these, a write may be late, and counts all the same."""


class Shadow:
    """Sees each entry when it is on a disk, or came from somebody who had it there; keeps it whoever removes it."""

    def __init__(self) -> None:
        self.state = State()
        self._seen: set[EntryId] = set()
        self.outcomes: dict[Done, None] = {}
        """All that were written: of each side on which a task ran to its end."""
        self.sometimes: Counter[str] = Counter()

    def follow(self, engine: Engine) -> None:
        """Look on while this process lives."""
        ledger, pending = engine.ledger, dict[EntryId, Record]()
        for entry_id, record in ledger.state._present.items():  # from its journal; or written in its first turn
            if entry_id[0] == ledger.client_id:
                pending[entry_id] = record
            else:
                self._add(entry_id, record)
        add, fold, durable = ledger._add, ledger._fold, ledger._durable

        def written(record: Record, data: bytes) -> None:
            pending[ledger.client_id, ledger.next_clock] = record
            add(record, data)

        def folded(change: Change) -> tuple[list[str], list[str]]:
            floor = engine.compactor.until
            for entry in change.added:
                try:
                    record = decode(entry.data)
                except EntryInvalid:
                    continue
                if entry.id[0] == ledger.client_id:
                    pending[entry.id] = record
                else:
                    self._add(entry.id, record)
                    self._count(engine, record, floor)
            return fold(change)

        def synced(clock: int, update: bytes, records) -> None:
            for entry_id in [one for one in pending if one[1] < clock]:
                self._add(entry_id, pending.pop(entry_id))
            durable(clock, update, records)

        ledger._add, ledger._fold, ledger._durable = written, folded, synced  # type: ignore[method-assign]

    def _add(self, entry_id: EntryId, record: Record) -> None:
        if entry_id not in self._seen:
            self._seen.add(entry_id)
            self.state.add(entry_id, record)
            if isinstance(record, Done):
                self.outcomes[record] = None

    def _count(self, engine: Engine, record: Record, floor: int) -> None:
        """What is new to a replica whose floor is above it: somebody was away, or alone, for that long."""
        if record.stamp <= floor and record not in engine.ledger.state.beside(record).values():
            self.sometimes[f"late writes: {type(record).__name__}"] += isinstance(record, LIVES)
            self.sometimes["late submits"] += isinstance(record, Task)


LIVE: Mapping[str, Callable[[State], Mapping[str, Any]]] = {
    "cursor": lambda state: dict(state.cursors),
    "mark": lambda state: dict(state.marks),
    "rights": lambda state: {key: rights(one) for key, one in state.quotas.items()},
}


def rights(state: QuotaState) -> Any:
    return {holder: (state.held(holder), state.late(holder), state.taken(holder)) for holder in state.holders}


def memory_differences(engine: Engine, shadow: Shadow) -> Iterator[str]:
    """Memory is read through the archive, which applies corrections without writing them to the document."""
    whole = shadow.state
    losers = (written for task in whole.tasks for written in losing_writes(whole.history(task)))
    records = [*whole.all_joined(), *(one for written in losers for one in corrections(written))]
    expected = State.fold(((1, clock), record) for clock, record in enumerate(records))
    store = engine.memory.store
    for key, state in expected.place_states.items():
        if store.place_state(key).live != state.live:
            yield f"memory {key!r} on {engine.me.name} is {store.place_state(key).live}, and should be {state.live}"
    for key, tally in expected.tallies.items():
        found = store.tally(key_name(key))
        if (found.words, found.value) != (tally.words, tally.value):
            yield f"counter {key!r} on {engine.me.name} is {found}, and should be {tally}"


def differences(cluster: Cluster, shadow: Shadow) -> Iterator[str]:
    """Of what lives for ever, nothing is another than if nobody had ever forgotten anything. After convergence."""
    for engine in cluster.live():
        yield from memory_differences(engine, shadow)
        for name, look in LIVE.items():
            found, due = look(engine.ledger.state), look(shadow.state)
            for key in sorted(found.keys() | due.keys()):
                if found.get(key) != due.get(key):
                    yield f"{name} {key!r} on {engine.me.name} is {found.get(key)}, and should be {due.get(key)}"
        asked = {key for key, one in shadow.state.tasks.items() if one.done is None and one.task is not None}
        for task in sorted(set(engine.ledger.tasks.open()) - asked):
            yield f"{task}: open on {engine.me.name}, and it is over"
