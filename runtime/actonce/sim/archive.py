"""The archive of a simulated disk."""

from __future__ import annotations

import random  # noqa: TID251 - draws only from seeded generators
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from actonce.core.archive import (
    AWAITS_SIGNAL,
    LIVE,
    ArchiveBatch,
    ArchiveRow,
    OpenOrder,
    OpenTask,
    Position,
    RowChange,
    RowWrite,
)
from actonce.storage.archive_head import ArchiveHead
from actonce_crdt import OLDEST_VERSION


class SimArchive:
    """An `ArchiveReader` over the batches that a simulated disk has synced."""

    def __init__(self) -> None:
        self.stored: dict[str, RowWrite] = {}
        """By key, in the order of the change feed."""
        self.head = b""
        self.journal_format = OLDEST_VERSION

    def commit(self, batch: ArchiveBatch) -> None:
        """The batch has reached the disk."""
        for key in batch.deletes:
            self.stored.pop(key, None)
        for write in sorted(batch.writes, key=lambda write: write.number):
            self.stored.pop(write.row.key, None)
            self.stored[write.row.key] = write
        self.head = batch.head
        self.journal_format = max(self.journal_format, batch.journal_format)

    def clear(self) -> None:
        """Lose every row."""
        self.stored.clear()
        self.head = b""
        self.journal_format = OLDEST_VERSION

    def salvage(self, rng: random.Random) -> None:
        """As the salvage of a damaged journal: some rows are lost, and the head says that it is incomplete."""
        if not self.head:
            return
        head = ArchiveHead(number=ArchiveHead.decode(self.head).number, complete=False, linked=True, open_indexed=True)
        self.stored = {key: write for key, write in self.stored.items() if rng.random() < 0.5}
        for row in self.rows():
            head.count(row, 1)
        self.head = head.encode()

    def flip(self, key: str) -> None:
        """Damage one row."""
        write = self.stored[key]
        self.stored[key] = write._replace(row=replace(write.row, data=write.row.data[:-1] + b"?"))

    def rows(self) -> Iterator[ArchiveRow]:
        """Every row, in the order of the change feed."""
        return (write.row for write in self.stored.values())

    def get(self, key: str) -> ArchiveRow | None:
        write = self.stored.get(key)
        return write.row if write is not None else None

    def checksums(self, keys: Sequence[str]) -> dict[str, bytes]:
        return {key: self.stored[key].row.checksum for key in keys if key in self.stored}

    def small_rows(self, keys: Sequence[str], size_max: int) -> dict[str, tuple[bytes, bytes]]:
        rows = (self.stored[key].row for key in keys if key in self.stored)
        return {row.key: (row.checksum, row.data) for row in rows if len(row.data) <= size_max}

    def changes(self, after: int, limit: int) -> list[RowChange]:
        newer = [write for write in self.stored.values() if write.number > after]
        return [RowChange(number, row.key, row.checksum) for number, row, _ in newer[:limit]]

    def by_state(self, kind: str, state: str, after: Position | None, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        matching = (row for row in self.rows() if (row.kind, row.state) == (kind, state))
        return _by_position(matching, after, reverse=reverse)[:limit]

    def flagged(self, flags: int, after: Position | None, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        return _by_position((row for row in self.rows() if row.flags & flags), after, reverse=reverse)[:limit]

    def linked(self, link: str, after: Position | None, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        return _by_position((row for row in self.rows() if row.link == link), after, reverse=reverse)[:limit]

    def with_terms(self, terms: Sequence[bytes], before: Position, limit: int) -> list[ArchiveRow]:
        matching = (row for row in self.rows() if set(terms).issubset(row.search_terms))
        return _by_position(matching, before, reverse=True)[:limit]

    def open_tasks(self, order: OpenOrder, start: tuple[int | str, ...], limit: int) -> list[OpenTask]:
        return sorted((one for one in self._open() if order.position(one) >= start), key=order.position)[:limit]

    def awaiting_signal(self, before: Position, limit: int) -> list[ArchiveRow]:
        matching = (row for row in self.rows() if row.open_task and row.open_task.awaits == AWAITS_SIGNAL)
        return _by_position(matching, before, reverse=True)[:limit]

    def asked_of_open(self, skip: int) -> int | None:
        return min(sorted(one.asked for one in self._open())[skip:], default=None)

    def _open(self) -> Iterator[OpenTask]:
        return (row.open_task for row in self.rows() if row.open_task is not None)

    def live_rows(self, above: str, below: str, limit: int, *, reverse: bool) -> list[ArchiveRow]:
        return [self.stored[key].row for key in sorted(self.live_keys(above, below), reverse=reverse)[:limit]]

    def live_keys(self, above: str, below: str) -> list[str]:
        return [key for key, write in self.stored.items() if write.row.state == LIVE and above < key < below]

    def rows_between(self, above: str, below: str, limit: int) -> list[ArchiveRow]:
        return sorted((row for row in self.rows() if above < row.key < below), key=lambda row: row.key)[:limit]

    def refers_to(self, digest: bytes) -> bool:
        return any(digest in write.blobs for write in self.stored.values())

    def blob_refs(self, after: bytes, limit: int) -> list[bytes]:
        return sorted({digest for write in self.stored.values() for digest in write.blobs if digest > after})[:limit]


def _by_position(rows: Iterable[ArchiveRow], after: Position | None, *, reverse: bool) -> list[ArchiveRow]:
    if after is not None:
        rows = (row for row in rows if ((row.stamp, row.key) < after if reverse else (row.stamp, row.key) > after))
    return sorted(rows, key=lambda row: (row.stamp, row.key), reverse=reverse)
