"""Reading or copying the data folder harms nothing, also from inside the replica's process."""

import asyncio
import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing, suppress
from queue import SimpleQueue

import pytest
from tests.runtime.storage import busy_replica

from actonce.core.archive import ArchiveBatch, ArchiveRow, RowWrite
from actonce.core.errors import JournalError, JournalFailed, JournalInUse
from actonce.core.journal import UPDATE, Row
from actonce.storage.sqlite import archive, locks, maintenance
from actonce.storage.sqlite.connection import open_read_only
from actonce.storage.sqlite.journal import open_journal
from actonce.storage.sqlite.open_reads import OpenReads
from actonce.storage.sqlite.store import Store

LOOK = "import sqlite3, sys; db = sqlite3.connect(sys.argv[1], uri=True); db.execute('SELECT * FROM head'); db.close()"
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs open-file-description locks")


class Writer:
    """An open journal, with the numbers of the rows that it has acknowledged."""

    def __init__(self, folder):
        self.calls, self.errors, self.acknowledged = SimpleQueue(), [], []
        self.journal, self.recovered = open_journal(
            folder, agent="kevin", replica="a", post=self.calls.put, on_error=self.errors.append
        )
        self.close = self.journal.close

    def write(self, number, batch=None):
        self.journal.append([Row(UPDATE, b"%d" % number)], lambda: self.acknowledged.append(number), batch)
        self.calls.get(timeout=60)()


def read_files(folder):
    for file in folder.iterdir():
        file.read_bytes()


def look_from_outside(folder, mode="rw"):
    subprocess.run([sys.executable, "-S", "-c", LOOK, f"{folder.as_uri()}/journal.db?mode={mode}"], check=True)


@linux_only
@pytest.mark.parametrize("mode", ["rw", "ro"])
def test_another_program_leaves_the_log_and_its_index_alone(tmp_path, mode):
    index = tmp_path / "journal.db-shm"
    with closing(Writer(tmp_path)) as writer:
        writer.write(1)
        os.truncate(index, 65_536)  # as after a long log; cutting off a mapped part causes SIGBUS
        read_files(tmp_path)
        look_from_outside(tmp_path, mode)
        writer.write(2)
        assert index.stat().st_size == 65_536
        assert (tmp_path / "journal.db-wal").stat().st_size
        assert writer.acknowledged == [1, 2]
        with pytest.raises(JournalInUse):
            Writer(tmp_path)
    assert sorted(os.listdir(tmp_path)) == ["journal.db", "lock", "mark"]


@linux_only
@pytest.mark.parametrize("mode", ["rw", "ro"])
def test_without_such_locks_nothing_is_acknowledged_after_a_reset(tmp_path, monkeypatch, mode):
    monkeypatch.setattr(locks, "F_OFD_SETLK", -1)
    with closing(Writer(tmp_path)) as writer:
        read_files(tmp_path)
        writer.write(1)  # takes the locks again
        look_from_outside(tmp_path, mode)
        writer.write(2)
        read_files(tmp_path)
        look_from_outside(tmp_path, mode)
        writer.write(3)
    assert writer.acknowledged == [1, 2]
    assert isinstance(writer.errors[0], JournalFailed)
    assert "out of your tools' reach" in str(writer.errors[0])
    with closing(Writer(tmp_path)) as writer:
        assert writer.recovered.updates == (b"1", b"2")


def rows_of(data, first):
    rows = (ArchiveRow(f"t{number}", "note", "done", 1, 0, "", b"sum", data) for number in range(100))
    return ArchiveBatch(writes=tuple(RowWrite(*one) for one in enumerate(rows, first)), deletes=(), head=b"")


def keeps_its_moment(tmp_path, monkeypatch):
    """Whether a long read sees only old rows, although an outside reader takes its mark."""

    def interfere(cursor, row):
        if len(writer.acknowledged) == 3:
            writer.write(4, rows_of(b"new" * 15_000, 101))
            read_files(tmp_path)
            look_from_outside(tmp_path, "ro")
            writer.write(5)
        return row

    def open_slow_reader(path):
        db = open_read_only(path)
        db.row_factory = interfere
        return db

    monkeypatch.setattr(archive, "open_read_only", open_slow_reader)
    monkeypatch.setattr(Store, "reusable_bytes", lambda self: 0)  # so the outsider is the first to read after a commit
    old, seen = b"old" * 15_000, []
    with closing(Writer(tmp_path)) as writer:
        writer.write(1, rows_of(old, 1))
        writer.write(2)
        writer.write(3)
        with suppress(JournalError):
            seen = writer.journal.archive._query("SELECT data FROM archive", [])
    return seen == [(old,)] * 100


def test_no_checkpoint_overtakes_a_read(tmp_path, monkeypatch):
    assert keeps_its_moment(tmp_path, monkeypatch)


@linux_only
def test_a_checkpoint_that_overtakes_a_read_is_caught(tmp_path, monkeypatch, bug_patch):
    bug_patch.setattr(OpenReads, "is_any_behind", lambda self: False)
    assert not keeps_its_moment(tmp_path, monkeypatch)


@linux_only
@pytest.mark.soak
def test_a_busy_replica_survives_copies_clients_backups_and_a_kill(tmp_path):
    data, output = tmp_path / "data", tmp_path / "acknowledged"

    def acknowledged():
        return output.read_text().split("\n")[:-1]

    async def lost_in(folder, tasks):
        async with busy_replica.start(folder) as replica:
            return [task for task in tasks if await replica.handle(task).status() != "done"]

    with subprocess.Popen([sys.executable, busy_replica.__file__, data, output], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            backups = 0
            while backups < 10 or len(acknowledged()) < 500:
                assert process.poll() is None
                with closing(sqlite3.connect(data / "journal.db")) as db:
                    assert db.execute("PRAGMA quick_check").fetchall() == [("ok",)]
                before_backup = acknowledged()
                (tmp_path / "backup").unlink(missing_ok=True)
                maintenance.backup(data, tmp_path / "backup")
                backups += 1
        finally:
            process.kill()
    assert process.returncode == -signal.SIGKILL
    assert not maintenance.check(data)["damage"]
    assert asyncio.run(lost_in(data, acknowledged())) == []
    maintenance.import_(tmp_path / "restored", tmp_path / "backup", agent="kevin", replica="a")
    assert asyncio.run(lost_in(tmp_path / "restored", before_backup)) == []
