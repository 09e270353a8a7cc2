"""Writes a journal with a large archive of finished tasks, far faster than a mesh could run them."""

from __future__ import annotations

import secrets
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path

from msgspec.msgpack import Encoder

from actonce.core.archive import ArchiveBatch, ArchiveRow, RowFlag, RowWrite
from actonce.core.journal import UPDATE, Row
from actonce.storage.archive_rows import DONE, FAILED, POSTED, Contents, make_row, row_checksum, task_key
from actonce.storage.retention import to_stamp
from actonce.storage.sqlite import quarantine
from actonce.storage.sqlite.archive import write_batch
from actonce.storage.sqlite.archive_builder import NewArchive, history_marker
from actonce_crdt import OLDEST_VERSION, Claim, Done, Intent, Receipt, Record, Task, pack_value

KINDS = ("reply", "research", "refund", "ship", "digest", "import", "notify", "review")
SPAN_S = 5 * 86_400.0
"""The tasks were submitted over this time, which lies within their retention."""
FAILED_EVERY = 101
TAKEN_OVER_EVERY = 103
CHECKED_ROWS = 500
BATCH_ROWS = 50_000
PAYLOAD = pack_value({"chat": "ada", "text": "Where is my order? " * 8})
RESULT = pack_value("It left our warehouse this morning. " * 4)

_encode = Encoder().encode


def task_id(number: int) -> str:
    """The id of the task with this number."""
    return f"{KINDS[number % len(KINDS)]}/order-{number:07}"


def write_journal(folder: Path, *, agent: str, replica: str, tasks: int, offset: int = 0) -> None:
    """The tasks are numbered from `offset`. Each has one post.

    One in a hundred has failed, and one in a hundred was taken over.
    """
    rows = (_row(offset + number, stamp) for number, stamp in enumerate(past_stamps(tasks)))
    write_rows(folder, rows, agent=agent, replica=replica)


def past_stamps(count: int) -> Iterator[int]:
    """Spread evenly over the last `SPAN_S`."""
    now_s = time.time()
    return (to_stamp(now_s - 60 - SPAN_S * (1 - number / count)) for number in range(count))


def write_rows(folder: Path, rows: Iterator[ArchiveRow], *, agent: str, replica: str) -> None:
    """Write a journal with an empty document and these rows."""
    folder.mkdir()
    now_s = time.time()
    head = quarantine.write_draft(
        folder,
        agent=agent,
        replica=replica,
        journal=secrets.token_hex(16),
        rows=[Row("opened", b"%d" % int(now_s * 1000)), Row(UPDATE, history_marker(replica))],
        after={"new": True},
        archive=NewArchive(rows=(), complete=True),
        journal_format=OLDEST_VERSION,
    )
    with closing(sqlite3.connect(folder / quarantine.DRAFT)) as db:
        db.execute("PRAGMA synchronous = OFF")
        db.execute("PRAGMA cache_size = -262144")
        while batch := list(islice(rows, BATCH_ROWS)):
            writes = []
            for row in batch:
                head.number += 1
                head.count(row, 1)
                writes.append(RowWrite(head.number, row))
            with db:
                write_batch(db, ArchiveBatch(writes=tuple(writes), deletes=(), head=head.encode()))
    quarantine.install(folder)


def _row(number: int, stamp: int) -> ArchiveRow:
    """What `make_row` gives, without its folding. The first rows are compared with it."""
    task = task_id(number)
    kind = KINDS[number % len(KINDS)]
    is_ok = number % FAILED_EVERY != 0
    epoch = 2 if number % TAKEN_OVER_EVERY == 0 else 1
    author = "ab"[epoch - 1]
    records: list[Record] = [
        Task(key=task, stamp=stamp, author="a", kind=kind, payload=PAYLOAD),
        Claim(key=task, stamp=stamp + 1, author="a", epoch=1, incarnation=1),
        Intent(key=f"{task}/#1", stamp=stamp + 3, author=author, task=task, epoch=epoch, sink="room", body=RESULT),
        Receipt(key=f"{task}/#1", stamp=stamp + 4, author=author, epoch=epoch, receipt=b"\xc0"),
        Done(key=task, stamp=stamp + 5, author=author, epoch=epoch, ok=is_ok, result=RESULT),
    ]
    if epoch > 1:
        records.append(Claim(key=task, stamp=stamp + 2, author=author, epoch=epoch, incarnation=1))
    key = task_key(task)
    contents = Contents.of(records)
    data = _encode([0, *sorted(contents.entries)])
    row = ArchiveRow(
        key=key,
        kind=kind,
        state=DONE if is_ok else FAILED,
        stamp=stamp,
        flags=int(RowFlag.DISPUTED) if epoch > 1 else 0,
        effects=POSTED,
        checksum=row_checksum(key, data),
        data=data,
    )
    assert number >= CHECKED_ROWS or row == make_row(key, contents)
    return row
