"""Deleted rows leave no trace in the journal's files."""

import random
from contextlib import closing
from dataclasses import replace
from itertools import islice

import pytest
from tests.runtime.storage.archives import batch_of, downgrade, execute, recovered_from

from actonce.core.journal import UPDATE, Row
from actonce.storage.sqlite import remnants
from actonce.storage.sqlite import store as journal_store
from actonce.storage.sqlite.journal import open_store

MARKER = b"passport-X7741"


@pytest.fixture
def store(tmp_path):
    with closing(open_store(tmp_path, "kevin", "a", False)[0]) as store:
        yield store


def traces(folder):
    return sum(path.read_bytes().count(MARKER) for path in folder.iterdir())


def test_stale_cells_are_zeroed_between_commits(store, tmp_path, monkeypatch):
    monkeypatch.setattr(journal_store, "OVERWRITE_PAGES", 32)
    rng = random.Random(1)
    db = store._db
    db.execute("CREATE TABLE churn (id INTEGER PRIMARY KEY, data BLOB)")
    db.execute("BEGIN")
    for _ in range(20_000):
        number = rng.randrange(2000)
        data = (b"\x0d" * 14 if number % 4 else MARKER) * rng.choice([1, 5, 20, 40, 400 if number < 50 else 2])
        db.execute("INSERT OR REPLACE INTO churn VALUES (?, ?)", (number, data))
    db.execute("DELETE FROM churn WHERE id % 4 = 0")
    db.execute("COMMIT")
    store.checkpoint()
    kept = db.execute("SELECT id, length(data) FROM churn").fetchall()
    assert traces(tmp_path), "secure_delete alone was expected to leave some"

    for step, _ in enumerate(store.overwrite()):
        db.execute("UPDATE churn SET data = substr(?, 1, length(data))", (bytes([step]) * 6000,))

    assert traces(tmp_path) == 0
    assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    assert db.execute("SELECT id, length(data) FROM churn").fetchall() == kept


def test_a_file_of_an_earlier_release_is_vacuumed_once(store, tmp_path):
    store._db.executescript("PRAGMA secure_delete=OFF; PRAGMA user_version=0")
    store.append([Row(UPDATE, MARKER * 10_000)])
    store.snapshot(b"")
    store.checkpoint()
    assert traces(tmp_path)
    list(store.overwrite())
    assert traces(tmp_path) == 0
    assert store._db.execute("PRAGMA user_version").fetchone() == (journal_store.ZEROED,)


@pytest.mark.parametrize(("old", "is_zeroed"), [(1, False), (2, False), (3, True), (6, True)])
def test_a_file_counts_as_zeroed_only_if_no_release_without_erasure_could_write_it(tmp_path, old, is_zeroed):
    recovered_from(tmp_path)
    downgrade(tmp_path, old)
    recovered_from(tmp_path)
    assert (execute(tmp_path, "PRAGMA user_version") == [(journal_store.ZEROED,)]) is is_zeroed


def test_the_file_of_a_new_mesh_needs_no_vacuum(store):
    store.append([], batches=[replace(batch_of([]), journal_format=journal_store.NEWEST_FORMAT)])
    assert journal_store.read_format(store._db) == journal_store.NEWEST_FORMAT
    assert store._db.execute("PRAGMA user_version").fetchone() == (journal_store.ZEROED,)


def test_a_reader_delays_the_end_but_no_commit(store, tmp_path):
    store.append([Row(UPDATE, MARKER)])
    with journal_store.reading(tmp_path / "journal.db", has_log=True) as reader:
        reader.execute("SELECT * FROM rows").fetchall()
        store.snapshot(b"")
        steps = store.overwrite()
        assert len(list(islice(steps, 5))) == 5
        store.append([Row(UPDATE, b"later")])
    list(steps)
    assert traces(tmp_path) == 0


def test_a_page_with_a_damaged_header_is_left_alone(tmp_path):
    page = bytes([13, 0, 0, 0, 1, 1, 255, 0, 1, 0]).ljust(512, b"x")  # a cell at 256, below the stated start at 511
    path = tmp_path / "page"
    path.write_bytes(page)
    with path.open("r+b") as file:
        remnants.zero_gaps(file.fileno(), range(1), 512)
    assert path.read_bytes() == page
