"""Damage in the archive of a real journal: how it is found, and what a repair keeps."""

import cProfile
import os
from contextlib import closing
from queue import SimpleQueue

import pytest
from tests.runtime.cli.journals import journal as run_command
from tests.runtime.storage.archives import (
    PAGE_BYTES,
    archived,
    batch_of,
    downgrade,
    execute,
    memory_row,
    opened,
    overwrite_page,
    page_of,
    recovered_from,
    root_page,
    stored_rows,
    task_row,
)
from tests.runtime.storage.documents import written

from actonce.core.errors import JournalDamaged
from actonce.core.journal import UPDATE, Row
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import Contents, make_row
from actonce.storage.recovery import make_document
from actonce.storage.sqlite import archive_check, maintenance, scrubber
from actonce.storage.sqlite.connection import open_read_only
from actonce.storage.sqlite.scrubber import Findings, Scrubber
from actonce_crdt import VERSION_KEY, Document, MeshVersion, encode

WAIT_S = 60


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr(scrubber, "PAUSE_FACTOR", 0)
    monkeypatch.setattr(scrubber, "FIRST_PASS_AFTER_S", 0)


def scrub(folder):
    """The keys of the bad rows, and the pairs of wrong totals."""
    keys = []
    totals = []
    findings = Findings(bad_row=keys.append, wrong_totals=lambda *pair: totals.append(pair), failed=pytest.fail)
    Scrubber(folder / "journal.db", findings).run_pass()
    return keys, totals


def assert_the_next_start_quarantines(folder):
    with pytest.raises(JournalDamaged, match="--join"):
        opened(folder)
    recovered = recovered_from(folder, rejoin=True)
    assert (recovered.view, recovered.new, ArchiveHead.decode(recovered.archive_head).complete) == (None, False, False)
    assert recovered_from(folder).journal_id == recovered.journal_id
    assert maintenance.check(folder)["damage"] == ""


def test_a_repair_keeps_the_rows_around_and_between_damaged_pages(tmp_path):
    rows = archived(tmp_path, 300)
    pages = {page_of(tmp_path, task_row(number)) for number in (80, 200)}
    lost = {key for key, row in rows.items() if page_of(tmp_path, row) in pages}
    for page in pages:
        overwrite_page(tmp_path, page)
    repaired = maintenance.repair(tmp_path)
    assert (repaired["archived"], repaired["archived_lost"]) == (300 - len(lost), len(lost))
    assert stored_rows(tmp_path) == {key: row.data for key, row in rows.items() if key not in lost}
    after = maintenance.check(tmp_path)
    assert (after["damage"], after["archive_complete"]) == ("", False)


def test_a_truncated_file_keeps_its_first_rows(tmp_path):
    archived(tmp_path, 300)
    os.truncate(tmp_path / "journal.db", (tmp_path / "journal.db").stat().st_size - 5 * PAGE_BYTES)
    assert_the_next_start_quarantines(tmp_path)
    assert 200 < len(stored_rows(tmp_path)) < 300


def test_accepting_the_loss_drops_damaged_rows_and_counts_them(tmp_path):
    archived(tmp_path, more_rows=[make_row("treply/lost", Contents(damaged_at=9))])
    assert "1 archived rows wait for a repair" in run_command("check", "--data", tmp_path).output
    assert "nothing was changed" in run_command("repair", "--data", tmp_path).output
    execute(tmp_path, "UPDATE archive SET data = x'00' WHERE stamp = 1003")
    assert "19 kept, 2 damaged or gone" in run_command("repair", "--data", tmp_path, "--accept-loss").output
    assert run_command("check", "--data", tmp_path).exit_code == 0
    recovered = recovered_from(tmp_path)
    assert (recovered.new, ArchiveHead.decode(recovered.archive_head).complete) == (True, True)
    assert make_document(recovered.updates).would_skip({}), "a joining replica must wait for the archive"


def test_the_loss_can_be_accepted_after_a_repair_that_found_no_peer(tmp_path):
    archived(tmp_path)
    (tmp_path / "mark").write_bytes(b"")
    assert_the_next_start_quarantines(tmp_path)
    assert maintenance.repair(tmp_path, alone=True)["archived"] == 20
    assert maintenance.check(tmp_path)["archive_complete"]


def test_only_a_document_of_version_2_may_have_had_an_archive(tmp_path):
    for name in ("old", "new"):
        written(tmp_path / name, 3)
    entry = encode(MeshVersion(key=VERSION_KEY, stamp=1, author="a", version=2))
    journal, _ = opened(tmp_path / "new")
    journal.append([Row(UPDATE, Document("a", 8).append([entry]).update)], lambda: None)
    journal.close()
    for name in ("old", "new"):
        downgrade(tmp_path / name, 1)
        (tmp_path / name / "mark").write_bytes(b"")
    assert ArchiveHead.decode(recovered_from(tmp_path / "old", rejoin=True).archive_head).complete
    assert_the_next_start_quarantines(tmp_path / "new")


@pytest.mark.parametrize(
    ("sql", "sentence"),
    [
        ("UPDATE archive SET data = x'00' WHERE stamp = 1003", "fails its checksum"),
        ("UPDATE archive SET stamp = 1 WHERE stamp = 1003", "do not match its data"),
        ("DELETE FROM archive WHERE stamp = 1003", "19 rows instead of 20"),
        ("DELETE FROM archive_blobs", "a blob reference"),
    ],
)
def test_check_finds_what_a_start_does_not_read(tmp_path, sql, sentence):
    archived(tmp_path)
    execute(tmp_path, sql)
    assert recovered_from(tmp_path).view == b"view"
    assert sentence in maintenance.check(tmp_path)["damage"]
    maintenance.repair(tmp_path)
    assert maintenance.check(tmp_path)["damage"] == ""


def test_a_failed_read_is_remembered_for_the_next_start(tmp_path):
    archived(tmp_path, 100)
    overwrite_page(tmp_path, page_of(tmp_path, task_row(50)))
    journal, _ = opened(tmp_path)
    with pytest.raises(JournalDamaged, match="its archive cannot be read"):
        journal.archive.get("treply/50")
    journal.close()
    assert_the_next_start_quarantines(tmp_path)


def test_damage_that_the_writer_meets_is_remembered_for_the_next_start(tmp_path):
    archived(tmp_path)
    overwrite_page(tmp_path, root_page(tmp_path, "archive_by_state"))
    errors = SimpleQueue()
    journal, _ = opened(tmp_path, on_error=errors.put)
    journal.append([], lambda: pytest.fail("acknowledged"), batch_of([task_row(99)]))
    assert isinstance(errors.get(timeout=WAIT_S), JournalDamaged)
    journal.close()
    assert_the_next_start_quarantines(tmp_path)
    assert len(stored_rows(tmp_path)) == 20


def test_the_scrubber_finds_nothing_in_intact_journals(tmp_path):
    written(tmp_path / "old", 3)
    archived(tmp_path / "new", 200, more_rows=[memory_row("name", b"\x01"), make_row("tx/y", Contents(damaged_at=9))])
    assert scrub(tmp_path / "old") == scrub(tmp_path / "new") == ([], [])


def test_the_scrubber_reports_bad_rows_and_wrong_totals(tmp_path):
    archived(tmp_path, 200)
    execute(tmp_path, "UPDATE archive SET sum = x'00' WHERE stamp = 1003")
    execute(tmp_path, "UPDATE archive SET effects = 'posted' WHERE stamp = 1190")
    keys, [(stated, counted)] = scrub(tmp_path)
    assert keys == ["treply/3", "treply/190"]
    later = ArchiveHead.decode(stated.encode())
    later.count(task_row(999), 1)
    later.correct(stated, counted)
    counted.count(task_row(999), 1)
    assert later.totals == counted.totals


@pytest.mark.usefixtures("no_collections")
def test_the_recount_makes_no_python_call_for_a_row(tmp_path):
    calls = []
    for rows in (200, 20, 200):  # the first fills Python's caches
        folder = tmp_path / str(len(calls))
        archived(folder, rows)
        with closing(open_read_only(folder / "journal.db")) as db, cProfile.Profile(builtins=False) as profile:
            counted = archive_check.recount(db)
        assert sum(counted.rows.values()) == rows
        calls.append(sum(entry.callcount for entry in profile.getstats()))
    assert calls[2] <= calls[1] + 10


def test_the_scrubber_finds_an_index_entry_that_leads_nowhere(tmp_path):
    archived(tmp_path)
    start = (root_page(tmp_path, "sqlite_autoindex_archive_1") - 1) * PAGE_BYTES
    content = bytearray((tmp_path / "journal.db").read_bytes())
    content[content.index(b"treply/9", start) + 7] = ord(":")
    (tmp_path / "journal.db").write_bytes(content)
    with pytest.raises(JournalDamaged, match="'treply/9' is missing from the index"):
        scrub(tmp_path)
    assert_the_next_start_quarantines(tmp_path)
    assert len(stored_rows(tmp_path)) == 20


@pytest.mark.parametrize("change", ["DELETE FROM archive_open", "UPDATE archive_open SET due_ms = 5"])
def test_a_task_that_the_index_of_open_rows_has_lost_is_found_and_restored(tmp_path, change):
    folder = tmp_path / "imported"
    archived(tmp_path / "old")
    maintenance.export(tmp_path / "old", tmp_path / "export")
    maintenance.import_(folder, tmp_path / "export", agent="kevin", replica="a")
    index = execute(folder, "SELECT * FROM archive_open")
    assert (len(index), scrub(folder)) == (20, ([], []))
    execute(folder, f"{change} WHERE task = 'reply/9'")
    sentence = "'treply/9' is missing from the index of open tasks"
    assert sentence in maintenance.check(folder)["damage"]
    with pytest.raises(JournalDamaged, match=sentence):
        scrub(folder)
    maintenance.repair(folder)
    assert execute(folder, "SELECT * FROM archive_open") == index


def test_the_scrubber_thread_stops_a_replica_whose_rows_are_gone(tmp_path):
    archived(tmp_path)
    execute(tmp_path, "DELETE FROM archive WHERE stamp = 1003")
    errors = SimpleQueue()
    journal, _ = opened(tmp_path, on_error=errors.put)
    journal.start_scrubber(on_bad_row=errors.put, on_wrong_totals=lambda *pair: errors.put(pair))
    assert "19 rows instead of 20" in str(errors.get(timeout=WAIT_S))
    journal.close()
    assert_the_next_start_quarantines(tmp_path)
