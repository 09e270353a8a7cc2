"""Checkers of the archive's invariants, and a view of everything that a replica knows for the other checkers."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import count

from actonce.core.archive import ArchiveRow
from actonce.core.errors import ArchiveDamaged
from actonce.engine.engine import Engine
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import NO_CLIENT, OPEN, is_task_key, read_contents, subject
from actonce_crdt import Record, State, decode


def archived_rows(engine: Engine) -> list[ArchiveRow]:
    """Every row of the replica's archive, committed or not."""
    archive = engine.ledger.archive
    return [row for kind, label in sorted(archive.head.rows) for row in archive.by_state(kind, label)]


def all_records(engine: Engine) -> list[Record]:
    """Every entry in the replica's document and archive."""
    return [*_document_records(engine), *_records_in(archived_rows(engine))]


def whole_state(engine: Engine) -> State:
    """The join of the replica's document and its whole archive."""
    return engine.ledger.state if engine.ledger.archive.is_empty else _fold(all_records(engine))


def _document_records(engine: Engine) -> list[Record]:
    entries = [*((entry.id, entry.data) for entry in engine.ledger.document.entries()), *engine.ledger.unflushed]
    return [decode(data) for entry_id, data in entries if entry_id not in engine.ledger.eraser.hidden]


def _records_in(rows: Iterable[ArchiveRow]) -> Iterator[Record]:
    return (record for row in rows for record in read_contents(row.data).records)


def _fold(records: Iterable[Record]) -> State:
    return State.fold(zip(((NO_CLIENT, index) for index in count()), records, strict=False))


def state_violations(engine: Engine) -> Iterator[str]:
    """The state in RAM is the document, joined with the rows of its tasks and of those that are not dormant."""
    name = engine.me.name
    records = _document_records(engine)
    in_document = _fold(records)
    rows = archived_rows(engine)
    resident = [
        row
        for row in rows
        if is_task_key(row.key)
        and (_has_entry_in(in_document, engine, row) or (row.state == OPEN and not _is_rightly_dormant(engine, row)))
    ]
    expected = _fold([*records, *_records_in(resident)]) if resident else in_document
    if expected.canonical() != engine.ledger.state.canonical():
        yield f"{name}: the state is not the fold of its entries"
    recounted = ArchiveHead()
    for row in rows:
        recounted.count(row, 1)
    head = engine.ledger.archive.head
    if (recounted.fingerprint, recounted.rows, recounted.effects) != (head.fingerprint, head.rows, head.effects):
        yield f"{name}: the totals of its archive are not those of its rows"


def _has_entry_in(document: State, engine: Engine, row: ArchiveRow) -> bool:
    """A receipt can outlast its intent in the document. Only a resident task shows whose it is."""
    task = subject(row.key)
    return document.knows(task) or any(key in document.effects for key in engine.ledger.state.effects_of(task))


def _is_rightly_dormant(engine: Engine, row: ArchiveRow) -> bool:
    """Whether an open task is out of RAM, and may be. It asks the engine's own rules, and not those of the index."""
    task = subject(row.key)
    if task in engine.ledger.tasks.resident:
        return False
    state = engine.ledger.task(task)
    if state.task is None or state.done or state.cancel or state.standing:
        return False
    if state.turn is not None and state.turn.conversation in engine.turns.conversations:
        return False
    if state.suspended is None:
        return state.task.not_before_ms > 0
    return not any(engine.waits.is_ready(task, condition) for condition in state.suspended.waits)


class OutcomeWitness:
    """Checks, while the mesh runs, that a state vector never vouches for an outcome that its replica lacks.

    That catches an entry which left the document before the commit that archives it, and a skipping update that was
    applied before the sender's archive was read.
    """

    def __init__(self, failures: list[str]) -> None:
        self._failures = failures
        self._written: dict[int, list[tuple[int, str]]] = {}
        """By client id: the clock and the task of each successful outcome that it wrote."""

    def forget(self) -> None:
        """Stop checking the outcomes that were written so far."""
        self._written.clear()

    def watch(self, engine: Engine) -> None:
        """Follow a process that has just recovered its journal."""
        ledger = engine.ledger
        checked: dict[int, int] = {}

        def observe_outcome(keys: list[str]) -> None:
            record = ledger.state.get((ledger.client_id, ledger.next_clock - 1))
            state = ledger.tasks.resident.get(record.key) if record is not None else None
            written = self._written.setdefault(ledger.client_id, [])
            is_new = not written or written[-1][0] < ledger.next_clock - 1
            if is_new and state is not None and state.done is not None and state.done is record and state.done.ok:
                written.append((ledger.next_clock - 1, state.done.key))

        def check(clients: Iterable[int]) -> None:
            # Under a floor an outcome may have expired, and a salvaged archive says itself that it has gaps.
            if ledger.state.floors or not ledger.archive.head.complete:
                return
            for client in clients:
                written = self._written.get(client, [])
                clock = ledger.document.clock_of(client)
                start = bisect_left(written, (checked.get(client, 0), ""))
                for _, task in written[start : bisect_left(written, (clock, ""))]:
                    if not self._knows(engine, task):
                        self._failures.append(f"{engine.me.name}: vouches for the outcome of {task} and lacks it")
                checked[client] = clock

        ledger.changed.subscribe(observe_outcome)
        ledger.integrated.subscribe(lambda update, clients: check(clients))
        check(list(self._written))

    @staticmethod
    def _knows(engine: Engine, task: str) -> bool:
        try:
            state = engine.ledger.task_if_intact(task)
        except ArchiveDamaged:
            return True
        return state.done is not None or state.reopen is not None
