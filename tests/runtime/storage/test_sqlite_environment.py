"""The journal with other programs' locks, without a temporary folder, and with an old SQLite."""

import os
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from actonce.core.errors import JournalDamaged, JournalInUse, JournalUnreadable
from actonce.core.journal import UPDATE, Row
from actonce.lab.bench import naive
from actonce.storage.sqlite import disk_set, high_water_mark, maintenance, remnants
from actonce.storage.sqlite import store as journal_store
from actonce.storage.sqlite.journal import open_store

WRITER = """
import os, sys
from pathlib import Path
from actonce.core.archive import ArchiveBatch, ArchiveRow, RowWrite
from actonce.storage.sqlite.journal import open_store

store, _ = open_store(Path(sys.argv[1]), "kevin", "a", False)
rows = [ArchiveRow(f"t{number}", "note", "done", 1, 0, "", b"sum", os.urandom(15_000)) for number in range(300)]
for first in (1, 301):
    writes = tuple(RowWrite(number, row) for number, row in enumerate(rows, first))
    store.append([], batches=[ArchiveBatch(writes=writes, deletes=(), head=b"")])
store.vacuum()
store.close()
"""


def start(folder, *, rejoin=False):
    store, recovered = open_store(folder, "kevin", "a", rejoin)
    store.close()
    return recovered


def imitate_version(monkeypatch, *version):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", version)
    monkeypatch.setattr(sqlite3, "sqlite_version", ".".join(map(str, version)))


def test_the_space_of_replaced_rows_is_reusable(tmp_path):
    store, _ = open_store(tmp_path, "kevin", "a", False)
    with closing(store):
        store.append([Row(UPDATE, bytes(1_000_000))])
        assert store.reusable_bytes() == 0
        store.snapshot(b"")
        assert 900_000 < store.reusable_bytes() < 1_100_000


def test_commits_and_a_vacuum_make_no_file_outside_the_data_folder(tmp_path):
    data, outside = tmp_path / "data", tmp_path / "outside"
    data.mkdir()
    outside.mkdir()
    os.utime(outside, (0, 0))  # SQLite unlinks its files at once, but each changes the folder's time
    subprocess.run([sys.executable, "-c", WRITER, data], env={**os.environ, "SQLITE_TMPDIR": str(outside)}, check=True)
    assert outside.stat().st_mtime == 0
    assert sorted(os.listdir(data)) == ["journal.db", "mark"]


@pytest.mark.parametrize("version", [(3, 26, 0), sqlite3.sqlite_version_info])
def test_a_vacuum_shrinks_the_journal_and_keeps_its_rows(tmp_path, monkeypatch, version):
    imitate_version(monkeypatch, *version)
    with closing(open_store(tmp_path, "kevin", "a", False)[0]) as store:
        store.append([Row(UPDATE, bytes(1_000_000))])
        store.snapshot(b"kept", [Row("view", b"view")])
    (tmp_path / remnants.VACUUM_COPY).write_bytes(b"left by a process that was killed")
    assert maintenance.vacuum(tmp_path)["bytes"] < 100_000
    assert start(tmp_path).updates == (b"kept",)
    assert not list(tmp_path.glob(remnants.VACUUM_COPY + "*"))


def test_a_disk_set_needs_no_temporary_folder(monkeypatch):
    monkeypatch.setattr(os, "access", lambda *arguments: False)
    with closing(disk_set.DiskSet()) as items:
        assert items._db.execute("PRAGMA journal_mode").fetchone() == ("memory",)


@pytest.mark.slow
@pytest.mark.parametrize("statements", ["PRAGMA locking_mode=EXCLUSIVE; SELECT * FROM head", "BEGIN IMMEDIATE"])
def test_a_locked_journal_is_refused_and_left_as_it_is(tmp_path, statements):
    journal_id = start(tmp_path).journal_id
    with closing(sqlite3.connect(tmp_path / "journal.db")) as browser:
        browser.executescript(statements)
        with pytest.raises(JournalInUse, match="locked by another program"):
            start(tmp_path, rejoin=True)
    assert start(tmp_path).journal_id == journal_id


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (sqlite3.SQLITE_BUSY_RECOVERY, JournalInUse),
        (sqlite3.SQLITE_PROTOCOL, JournalUnreadable),
        (sqlite3.SQLITE_IOERR_LOCK, JournalUnreadable),
        (sqlite3.SQLITE_IOERR_FSTAT, JournalUnreadable),
        (sqlite3.SQLITE_READONLY_RECOVERY, JournalUnreadable),
        (sqlite3.SQLITE_IOERR_READ, JournalDamaged),
        (sqlite3.SQLITE_CORRUPT, JournalDamaged),
        (sqlite3.SQLITE_ERROR, JournalDamaged),
    ],
)
def test_only_errors_about_the_content_count_as_damage(tmp_path, code, expected):
    start(tmp_path)
    error = sqlite3.OperationalError("it failed")
    error.sqlite_errorcode = code
    with pytest.raises(expected), journal_store.reading(tmp_path / "journal.db", has_log=False):
        raise error


def test_an_sqlite_that_is_too_old_is_named(tmp_path, monkeypatch):
    start(tmp_path)
    imitate_version(monkeypatch, 3, 7, 17)
    with pytest.raises(JournalUnreadable, match=r"SQLite 3\.16 or later, and this Python has 3\.7\.17"):
        maintenance.check(tmp_path)


def test_on_macos_the_drive_is_flushed_before_the_mark_says_that_rows_are_durable(tmp_path, monkeypatch):
    marked = []
    with closing(open_store(tmp_path, "kevin", "a", False)[0]) as store, monkeypatch.context() as patch:
        before = high_water_mark.read_mark(tmp_path)
        patch.setattr(sys, "platform", "darwin")
        patch.setattr(high_water_mark, "sync_file", lambda _: marked.append(high_water_mark.read_mark(tmp_path)))
        store.append([Row(UPDATE, b"row")])
        store.record_durable()
        assert marked == [before]
        assert high_water_mark.read_mark(tmp_path).seq > before.seq


def test_the_benchmarks_read_their_memory_without_proc(monkeypatch):
    on_linux = (naive.rss_bytes(), naive.peak_rss_bytes())
    monkeypatch.setattr(sys, "platform", "freebsd14")
    monkeypatch.setattr(naive, "Path", None)
    monkeypatch.setattr(subprocess, "check_output", lambda command: f" {on_linux[0] // 1024}\n".encode())
    assert naive.rss_bytes() == on_linux[0]
    assert naive.peak_rss_bytes() > on_linux[1] / 2
