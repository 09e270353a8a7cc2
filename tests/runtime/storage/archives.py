"""Journals with an archive and blobs, written without a replica."""

import sqlite3
from contextlib import closing

from tests.runtime.storage.documents import fail

from actonce.core.archive import ArchiveBatch, RowWrite
from actonce.core.journal import UPDATE, VIEW, Row
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import Contents, make_row, memory_key, read_contents, task_key
from actonce.storage.blobs.files import BlobFiles
from actonce.storage.migrations.formats import has_archive, write_format
from actonce.storage.sqlite.journal import open_journal
from actonce_crdt import VERSION_KEY, BlobRef, Document, MemoryWrite, MeshVersion, Task, encode, place

PAGE_BYTES = 4096
ROW_BLOB = b"a large value of an archived task"
DOCUMENT_BLOB = b"a large value of an open task"


def task(number, payload=b"x" * 300):
    return Task(key=f"reply/{number}", stamp=1000 + number, author="a", kind="reply", payload=payload)


def task_row(number, payload=b"x" * 300):
    return make_row(task_key(f"reply/{number}"), Contents.of([task(number, payload)]))


def memory_write(name, value, stamp=5, seen=()):
    return MemoryWrite(place("r", name), stamp, "a", value, seen, 0, "")


def memory_row(name, value):
    return make_row(memory_key(place("r", name)), Contents.of([memory_write(name, value)]))


def batch_of(rows, head=None, deletes=()):
    """A batch that adds these rows and deletes those, with a correct head."""
    head = head or ArchiveHead(number=7 << 20, cursors={"peer": 9}, linked=True, open_indexed=True)
    writes = []
    for row in rows:
        head.number += 1
        head.count(row, 1)
        writes.append(RowWrite(head.number, row, read_contents(row.data).blobs))
    for row in deletes:
        head.count(row, -1)
    return ArchiveBatch(writes=tuple(writes), deletes=tuple(row.key for row in deletes), head=head.encode())


def opened(folder, *, replica="a", rejoin=False, on_error=fail):
    return open_journal(
        folder, agent="kevin", replica=replica, post=lambda call: call(), on_error=on_error, rejoin=rejoin
    )


def recovered_from(folder, **options):
    journal, recovered = opened(folder, **options)
    journal.close()
    return recovered


def archived(folder, count=20, *, more_rows=(), more_entries=()):
    """A closed journal of mesh version 2 with `count` task rows and two blobs. Returns its rows by key."""
    rows = [*map(task_row, range(1, count)), task_row(0, BlobRef.of(ROW_BLOB).encode()), *more_rows]
    entries = [
        MeshVersion(key=VERSION_KEY, stamp=1, author="a", version=2),
        task(10**6, BlobRef.of(DOCUMENT_BLOB).encode()),
        *more_entries,
    ]
    journal, _ = opened(folder)
    for value in (ROW_BLOB, DOCUMENT_BLOB):
        BlobFiles(folder).write(BlobRef.of(value).digest, [value])
    update = Document("a", 7).append([encode(entry) for entry in entries]).update
    journal.append([Row(UPDATE, update), Row(VIEW, b"view")], lambda: None, batch_of(rows))
    journal.close()
    return {row.key: row for row in rows}


def execute(folder, sql, *values):
    with closing(sqlite3.connect(folder / "journal.db")) as db, db:
        return db.execute(sql, values).fetchall()


def downgrade(folder, journal_format):
    """Give a closed journal an earlier format. For format 1 its archive must be empty, and is removed."""
    with closing(sqlite3.connect(folder / "journal.db")) as db, db:
        write_format(db, journal_format)
        if not has_archive(journal_format):
            for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
                if table.startswith("archive"):
                    db.execute(f"DROP TABLE {table}")


def stored_rows(folder):
    return {key.decode(): data for key, data in execute(folder, "SELECT key, data FROM archive")}


def overwrite_page(folder, page):
    with (folder / "journal.db").open("r+b") as file:
        file.seek((page - 1) * PAGE_BYTES)
        file.write(b"\xff" * PAGE_BYTES)


def root_page(folder, name):
    return execute(folder, "SELECT rootpage FROM sqlite_master WHERE name = ?", name)[0][0]


def page_of(folder, row):
    return (folder / "journal.db").read_bytes().rindex(row.checksum) // PAGE_BYTES + 1
