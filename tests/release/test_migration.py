"""The migration of the journals that releases have stored. A kill or a full disk at any point loses nothing."""

import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import tarfile
from collections import Counter
from contextlib import closing
from itertools import count

import pytest
from tests.release.program import CURRENT
from tests.release.rig import FORMATS, RELEASE_0_2, WAIT_S
from tests.runtime.storage.archives import execute
from tests.runtime.storage.documents import fail

from actonce.storage.archive_head import ArchiveHead
from actonce.storage.sqlite import archive, maintenance
from actonce.storage.sqlite.journal import open_journal
from actonce_crdt import OLDEST_VERSION

OLDER = [*FORMATS[: OLDEST_VERSION - 1], RELEASE_0_2]
"""Only the last has open tasks in an archive without their index."""
INDEXES = ("archive_links", "archive_open")

OPENER = """
import os, resource, signal, sys
from actonce.errors import JournalError
from actonce.storage.sqlite import store
from actonce.storage.sqlite.journal import open_journal

folder, fault, limit = sys.argv[1], sys.argv[2], int(sys.argv[3])
statements = []

def die_at_the_limit(statement):
    statements.append(statement)
    if len(statements) == limit:
        os.kill(os.getpid(), signal.SIGKILL)

def migrate(self, head, migrate=store.Store.migrate):
    self._db.execute("PRAGMA cache_size=1")  # so that uncommitted pages reach the write-ahead log
    if fault == "kill":
        self._db.set_trace_callback(die_at_the_limit)
    else:
        resource.setrlimit(resource.RLIMIT_FSIZE, (os.path.getsize(folder + "/journal.db-wal") + limit, -1))
    head = migrate(self, head)
    print("migrated", flush=True)
    if fault == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    return head

store.Store.migrate = migrate
try:
    open_journal(folder, agent="kit", replica="a", post=print, on_error=print)
except JournalError as error:
    sys.exit(str(error))
"""


def name_of(fixtures):
    return fixtures.name


def unpack(fixtures, folder):
    [file] = fixtures.glob("data.tar.*")
    with tarfile.open(file) as packed:
        packed.extractall(folder)
    return folder / "a"


def start_and_stop(folder):
    journal, recovered = open_journal(folder, agent="kit", replica="a", post=lambda call: call(), on_error=fail)
    journal.close()
    return recovered


def contents(folder):
    """Verify every row and blob, and return what identifies them all."""
    found = maintenance.check(folder)
    assert found["damage"] == ""
    return found["journal"], found["digest"], found["updates"]


def indexes(folder):
    return [sorted(execute(folder, f"SELECT * FROM {table}")) for table in INDEXES]


def interrupt(stored, folder, fault, limit):
    """Open a copy of the stored folder under a fault, and check that it is whole then, and after the next start."""
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(stored, folder)
    before = maintenance.check(folder)["format"]
    expected = contents(folder)
    command = [sys.executable, "-c", OPENER, os.fspath(folder), fault, str(limit)]
    done = subprocess.run(command, env=CURRENT.environment(), capture_output=True, text=True, timeout=WAIT_S)
    is_migrated = "migrated" in done.stdout
    assert contents(folder) == expected
    assert maintenance.check(folder)["format"] == (OLDEST_VERSION if is_migrated else before)
    start_and_stop(folder)
    assert contents(folder) == expected
    assert maintenance.check(folder)["format"] == OLDEST_VERSION
    return done, is_migrated


@pytest.mark.parametrize("fixtures", OLDER, ids=name_of)
def test_a_migrated_journal_equals_one_that_is_made_from_its_rows(fixtures, tmp_path):
    folder = unpack(fixtures, tmp_path)
    expected = contents(folder)
    maintenance.export(folder, tmp_path / "backup")
    maintenance.import_(tmp_path / "imported", tmp_path / "backup", agent="kit", replica="a")
    head = ArchiveHead.decode(start_and_stop(folder).archive_head)
    imported_head = ArchiveHead.decode(start_and_stop(tmp_path / "imported").archive_head)
    assert contents(folder) == expected
    assert maintenance.check(folder)["format"] == OLDEST_VERSION
    assert indexes(folder) == indexes(tmp_path / "imported")
    assert +Counter(head.awaiting) == +Counter(imported_head.awaiting)
    if fixtures == RELEASE_0_2:
        assert all(indexes(folder))


def test_indexes_that_a_later_release_has_left_half_built_are_completed(tmp_path):
    folder = unpack(RELEASE_0_2, tmp_path)
    head = ArchiveHead.decode(start_and_stop(folder).archive_head)
    whole = indexes(folder)
    head.linked = False
    with closing(sqlite3.connect(folder / "journal.db")) as db, db:
        db.execute("DELETE FROM archive_links")
        archive.write_head(db, head.encode())
    start_and_stop(folder)
    assert indexes(folder) == whole


@pytest.mark.slow
@pytest.mark.parametrize("fixtures", OLDER, ids=name_of)
def test_a_kill_during_the_migration_loses_nothing(fixtures, tmp_path):
    stored = unpack(fixtures, tmp_path)
    for statement in count(2, 9):
        done, is_migrated = interrupt(stored, tmp_path / "copy", "kill", statement)
        assert done.returncode == -signal.SIGKILL, done.stderr
        if is_migrated:
            break
    assert statement > 2


@pytest.mark.slow
@pytest.mark.parametrize("fixtures", OLDER, ids=name_of)
def test_a_full_disk_during_the_migration_loses_nothing(fixtures, tmp_path):
    stored = unpack(fixtures, tmp_path)
    for room in count(0, 40_000):
        done, is_migrated = interrupt(stored, tmp_path / "copy", "full", room)
        if is_migrated:
            break
        assert "writing the journal" in done.stderr
        assert "then start again" in done.stderr
    assert room > 0
