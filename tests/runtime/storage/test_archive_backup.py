"""Export, backup and import of a journal that has an archive and blobs."""

import threading
import tracemalloc

import pytest
from tests.runtime.cli.journals import facts, journal, refused, tree
from tests.runtime.storage.archives import (
    DOCUMENT_BLOB,
    ROW_BLOB,
    archived,
    batch_of,
    downgrade,
    execute,
    memory_row,
    memory_write,
    opened,
    recovered_from,
    stored_rows,
    task_row,
)
from tests.runtime.storage.documents import written

from actonce.core.errors import ExportRefused
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import Contents, make_row
from actonce.storage.blobs.files import BlobFiles
from actonce.storage.recovery import make_document, readable_records
from actonce.storage.sqlite import archive_builder, backup, maintenance
from actonce.storage.sqlite.export_file import ExportWriter
from actonce_crdt import OLDEST_VERSION, BlobRef


def restore(tmp_path, **options):
    return maintenance.import_(tmp_path / "b", tmp_path / "state", agent="kevin", replica="b", **options)


def test_an_import_has_every_row_and_blob_under_a_fresh_head(tmp_path):
    rows = archived(tmp_path / "a", more_rows=[memory_row("name", b"\x01")])
    BlobFiles(tmp_path / "a").write(BlobRef.of(b"unused").digest, [b"unused"])
    before = maintenance.check(tmp_path / "a")
    made = maintenance.export(tmp_path / "a", tmp_path / "state")
    assert (made["format"], made["archived"], made["blobs"], made["digest"]) == (2, 21, 2, before["digest"])
    assert restore(tmp_path)["digest"] == before["digest"]
    after = maintenance.check(tmp_path / "b")
    assert (after["damage"], after["digest"], after["blobs"]) == ("", before["digest"], 2)
    assert stored_rows(tmp_path / "b") == {key: row.data for key, row in rows.items()}
    assert set(BlobFiles(tmp_path / "b").refs()) == {BlobRef.of(ROW_BLOB), BlobRef.of(DOCUMENT_BLOB)}
    recovered = recovered_from(tmp_path / "b", replica="b")
    head = ArchiveHead.decode(recovered.archive_head)
    assert (recovered.new, head.number, head.cursors, head.complete, head.writers) == (True, 21, {}, True, {"a": 5})
    assert before["digest"] != make_document(recovered.updates).digest.hex()


def test_a_journal_without_an_archive_is_exported_unchanged_and_restored_in_the_present_format(tmp_path):
    written(tmp_path / "a", 3)
    downgrade(tmp_path / "a", 1)
    maintenance.export(tmp_path / "a", tmp_path / "state")
    restore(tmp_path)
    old, restored = (maintenance.check(tmp_path / name) for name in "ab")
    assert (old["format"], restored["format"]) == (1, OLDEST_VERSION)
    assert restored["digest"] == old["digest"]


def test_a_backup_is_of_one_moment_while_rows_and_blobs_go(tmp_path, monkeypatch):
    rows = archived(tmp_path / "a")
    digest = maintenance.check(tmp_path / "a")["digest"]
    running, recovered = opened(tmp_path / "a")
    add_row = ExportWriter.add_row

    def delete_everything_first(writer, row):
        monkeypatch.undo()
        done = threading.Event()
        head = ArchiveHead.decode(recovered.archive_head)
        running.append([], done.set, batch_of([task_row(99)], head, deletes=list(rows.values())))
        assert done.wait(60)
        BlobFiles(tmp_path / "a").delete(BlobRef.of(ROW_BLOB).digest)
        add_row(writer, row)

    monkeypatch.setattr(ExportWriter, "add_row", delete_everything_first)
    try:
        made = maintenance.backup(tmp_path / "a", tmp_path / "state")
    finally:
        running.close()
    assert (made["digest"], made["archived"], made["blobs"]) == (digest, 20, 2)
    assert list(stored_rows(tmp_path / "a")) == [task_row(99).key]


@pytest.mark.slow
def test_memory_use_does_not_grow_with_the_archive(tmp_path, monkeypatch):
    monkeypatch.setattr(archive_builder, "BATCH_BYTES", 200_000)
    archived(tmp_path / "a", more_rows=[task_row(number, bytes(50_000)) for number in range(100, 300)])
    tracemalloc.start()
    try:
        maintenance.export(tmp_path / "a", tmp_path / "state")
        restore(tmp_path)
        (tmp_path / "b" / "mark").write_bytes(b"")
        assert maintenance.repair(tmp_path / "b")["archived"] == 220
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 2_000_000 < (tmp_path / "state").stat().st_size / 5


RESAVED = {
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "crlf twice": lambda text: text.replace("\n", "\r\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "byte order mark": lambda text: text.encode("utf-8-sig"),
    "blank lines": lambda text: f"\n{text}\n \n".encode(),
    "trailing blanks": lambda text: text.replace("\n", " \n").encode(),
    "no last line end": lambda text: text.rstrip().encode(),
}


@pytest.mark.parametrize("resave", RESAVED)
def test_a_file_that_an_editor_or_git_saved_again_is_imported_whole(tmp_path, resave):
    archived(tmp_path / "a", 3)
    made = maintenance.export(tmp_path / "a", tmp_path / "good")
    (tmp_path / "state").write_bytes(RESAVED[resave]((tmp_path / "good").read_text()))
    restore(tmp_path)
    found = maintenance.check(tmp_path / "b")
    assert (found["digest"], found["archived"], found["blobs"]) == (made["digest"], 3, made["blobs"])


def test_any_change_to_the_content_is_refused_and_leaves_nothing(tmp_path):
    archived(tmp_path / "a", 3)
    maintenance.export(tmp_path / "a", tmp_path / "good")
    good = (tmp_path / "good").read_bytes()
    lines = good.splitlines(keepends=True)
    changed = [good + b"more\n", good[:-9], *(b"".join(lines[:end]) for end in range(len(lines)))]
    changed += [b"".join(lines[:at] + lines[at + 1 :]) for at in range(len(lines))]
    changed += [good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in range(0, len(good), 23)]
    (tmp_path / "b").mkdir()
    for content in changed:
        (tmp_path / "state").write_bytes(content)
        with pytest.raises(ExportRefused):
            restore(tmp_path)
    for content in changed[:10]:  # as if the file changed after it was verified
        (tmp_path / "state").write_bytes(content)
        with pytest.raises(ExportRefused):
            backup.import_journal(tmp_path / "b", tmp_path / "state", agent="kevin", replica="b")
    assert list((tmp_path / "b").iterdir()) == []


@pytest.mark.parametrize(
    ("sql", "sentence"),
    [
        ("UPDATE archive SET data = x'00' WHERE stamp = 1003", "'treply/3' in"),
        ("DELETE FROM archive WHERE stamp = 1003", "19 rows instead of 20"),
    ],
)
def test_a_damaged_archive_is_not_exported(tmp_path, sql, sentence):
    archived(tmp_path / "a")
    execute(tmp_path / "a", sql)
    before = tree(tmp_path)
    assert sentence in refused("export", tmp_path / "state", "--data", tmp_path / "a")
    assert tree(tmp_path) == before


def test_an_incomplete_archive_is_not_exported(tmp_path):
    archived(tmp_path / "a", more_rows=[make_row("treply/lost", Contents(damaged_at=9))])
    assert "'treply/lost' in" in refused("export", tmp_path / "state", "--data", tmp_path / "a")
    archived(tmp_path / "b")
    (tmp_path / "b" / "mark").write_bytes(b"")
    maintenance.repair(tmp_path / "b")
    assert "may lack rows" in refused("export", tmp_path / "state", "--data", tmp_path / "b")


def test_a_lost_blob_is_named_and_left_out_only_on_request(tmp_path):
    archived(tmp_path / "a")
    data = ("--data", tmp_path / "a")
    BlobFiles(tmp_path / "a").path(BlobRef.of(ROW_BLOB).digest).write_bytes(b"other")
    checked = journal("check", *data)
    assert (checked.exit_code, "1 blobs are damaged" in checked.output) == (1, True)
    assert "is damaged" in refused("backup", tmp_path / "state", *data)
    made = facts("backup", tmp_path / "state", *data, "--skip-lost-blobs")
    assert (made["blobs"], made["blobs_lost"]) == (1, 1)
    assert restore(tmp_path)["blobs_lost"] == maintenance.check(tmp_path / "b")["blobs_missing"] == 1


def test_renewal_drops_only_tombstones_that_hide_nothing(tmp_path):
    removal = memory_write("removed in the document", b"", stamp=9, seen=(("a", 5),))
    kept = [memory_row("removed in the document", b"\x01"), memory_row("removed in the archive", b"")]
    entries = [removal, memory_write("removed in the archive", b"\x01", stamp=2)]
    gone = memory_row("gone", b"")
    rows = archived(tmp_path / "a", more_rows=[*kept, gone], more_entries=entries)
    maintenance.export(tmp_path / "a", tmp_path / "state")
    assert restore(tmp_path, renew=True)["digest"] == maintenance.check(tmp_path / "b")["digest"]
    assert stored_rows(tmp_path / "b").keys() == rows.keys() - {gone.key}
    document = make_document(recovered_from(tmp_path / "b", replica="b").updates)
    assert removal in list(readable_records(document))
    assert document.clock_of(7) == 0
    assert document.would_skip({}), "a joining replica must wait for the archive"
