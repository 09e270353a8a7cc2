"""A damaged journal on real files: what is damaged is named, nothing is trusted that may be forgotten, nothing is lost
twice. `test_journal` says what counts as damage; here is what follows from it."""

import errno
import os
import resource
import shutil
import sqlite3
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from tests.runtime.storage.documents import fail, killed, written

from actonce.core.errors import JournalDamaged, JournalFailed, JournalForeign, JournalTooOld, JournalUnreadable
from actonce.core.journal import UPDATE, VIEW, Row, checksum
from actonce.storage.sqlite import maintenance, quarantine
from actonce.storage.sqlite.journal import SqliteJournal, failed, open_journal
from actonce.storage.sqlite.salvage import read_image
from actonce.storage.sqlite.store import CLOSED, SCHEMA, Store, write_head

WAIT_S = 30
PAGE_BYTES = 4096


class Opened:
    """What an opening found; the journal is closed."""

    def __init__(self, folder: Path, *, rejoin: bool = False, replica: str = "a") -> None:
        journal, self.recovered = open_journal(
            folder, agent="kevin", replica=replica, post=lambda call: None, on_error=fail, rejoin=rejoin
        )
        journal.close()


@pytest.mark.slow
def test_without_others_a_damaged_journal_is_refused_and_stays_as_it_is(tmp_path: Path) -> None:
    killed(tmp_path, 5)
    with sqlite3.connect(tmp_path / "journal.db") as db:
        db.execute("UPDATE rows SET data = x'00' WHERE seq = 4")
    db.close()
    before = (tmp_path / "journal.db").read_bytes()
    for _ in range(2):
        with pytest.raises(JournalDamaged, match="row 4 fails its checksum") as caught:
            Opened(tmp_path)
        assert "actonce journal repair" in str(caught.value)
    assert (tmp_path / "journal.db").read_bytes() == before
    assert not (tmp_path / "damaged-1").exists()


@pytest.mark.slow
def test_a_full_disk_is_no_damage(tmp_path: Path) -> None:
    """To read a log takes a new file beside it. Nothing may be set aside for want of that."""
    durable = killed(tmp_path, 5)
    (tmp_path / "journal.db-shm").unlink()
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, hard))
    try:
        with pytest.raises(JournalUnreadable, match="free the disk"):
            Opened(tmp_path, rejoin=True)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert Opened(tmp_path).recovered.updates[: len(durable)] == tuple(durable)


def test_a_folder_that_another_system_shares_is_no_broken_disk(tmp_path: Path) -> None:
    """Many of them cannot map a file into memory, as SQLite does for its log."""
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = sqlite3.SQLITE_IOERR_SHMMAP
    assert "use another one (--data)" in str(failed(tmp_path, error))


def test_what_is_readable_is_kept_and_what_is_lost_is_named(tmp_path: Path) -> None:
    durable = written(tmp_path, 8)
    with sqlite3.connect(tmp_path / "journal.db") as db:
        (seq,) = db.execute("SELECT seq FROM rows WHERE data = ?", (durable[5],)).fetchone()
        db.execute("UPDATE rows SET data = substr(data, 1, length(data) - 1) WHERE seq = ?", (seq,))
    db.close()
    recovered = Opened(tmp_path, rejoin=True).recovered
    assert f"row {seq} lost" in recovered.damage
    # What builds on the lost row cannot stay either: it comes back from others, with the row.
    assert list(recovered.updates) == durable[:5]
    assert len(list((tmp_path / "damaged-1").iterdir())) >= 2
    later = Opened(tmp_path).recovered
    assert (later.damage, later.incarnation > recovered.incarnation) == (recovered.damage, True)


def test_after_it_has_settled_again_it_is_a_journal_like_any_other(tmp_path: Path) -> None:
    written(tmp_path, 3)
    (tmp_path / "mark").unlink()
    assert "mark is gone" in Opened(tmp_path, rejoin=True).recovered.damage
    append(tmp_path, Row(VIEW, b"view"))
    recovered = Opened(tmp_path).recovered
    assert (recovered.damage, recovered.view, recovered.new) == ("", b"view", False)
    assert recovered.replaces


def append(folder: Path, *rows: Row) -> None:
    journal, _ = open_journal(folder, agent="kevin", replica="a", post=lambda call: None, on_error=fail)
    journal.append(rows, lambda: None)
    journal.close()


def table(path: Path, seqs: Sequence[int], size: int) -> bytearray:
    """A file with these rows, of so much data each. Its second page is the root of their table."""
    rows = [(seq, UPDATE, bytes(size), checksum(seq, UPDATE, bytes(size))) for seq in seqs]
    with closing(sqlite3.connect(path)) as db:
        db.executescript(";".join(SCHEMA))
        db.executemany("INSERT INTO rows VALUES (?, ?, ?, ?)", rows)
        write_head(db, seqs[-1], CLOSED)
        db.commit()
    return bytearray(path.read_bytes())


def readable(path: Path, file: bytearray) -> list[int]:
    path.write_bytes(file)
    return [found.seq for found in read_image(path)[0]]


def test_a_row_whose_number_was_enlarged_hides_none_after_it(tmp_path: Path) -> None:
    path = tmp_path / "journal.db"
    file = table(path, (1, 2, 3, 4), 9)
    second = PAGE_BYTES + int.from_bytes(file[PAGE_BYTES + 10 : PAGE_BYTES + 12])  # its length, then its number
    assert file[second + 1] == 2
    file[second + 1] ^= 64
    assert readable(path, file) == [1, 3, 4]


def test_an_old_journal_is_read_soon_though_its_first_page_is_not(tmp_path: Path) -> None:
    """It is not asked for each row that there ever was."""
    path, last = tmp_path / "journal.db", 10**12
    file = table(path, (1, last - 1, last), 3000)  # a page for each
    cell = PAGE_BYTES + int.from_bytes(file[PAGE_BYTES + 12 : PAGE_BYTES + 14])
    first = (int.from_bytes(file[cell : cell + 4]) - 1) * PAGE_BYTES
    file[first : first + PAGE_BYTES] = bytes(PAGE_BYTES)
    assert readable(path, file) == [last - 1, last]


def test_a_disk_that_was_set_back_counts_on_from_now(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Others remember the processes that came after the snapshot, and refuse one that seems to come before these."""

    def opened(name: str, wall_s: float) -> int:
        clock = SimpleNamespace(time=lambda: wall_s, monotonic=lambda: 0.0)
        monkeypatch.setattr("actonce.storage.sqlite.journal.time", clock)
        return Opened(tmp_path / name).recovered.incarnation

    before = opened("disk", 1000.0)
    shutil.copytree(tmp_path / "disk", tmp_path / "snapshot")
    for _ in range(2):
        before, last = opened("disk", 1000.0), before
        assert before > last, "whatever the clock says"
    assert opened("snapshot", 1001.0) > before


@pytest.mark.slow
def test_a_tail_that_was_cut_off_is_missed(tmp_path: Path) -> None:
    """SQLite alone says nothing: a log that ends early is what a crash leaves."""
    killed(tmp_path, 20)
    log = tmp_path / "journal.db-wal"
    os.truncate(log, log.stat().st_size // 2)
    with pytest.raises(JournalDamaged, match=r"rows \d+ to 22 were on the disk and are gone"):
        Opened(tmp_path)


def test_an_older_copy_of_the_database_is_missed(tmp_path: Path) -> None:
    written(tmp_path, 3)
    shutil.copyfile(tmp_path / "journal.db", tmp_path / "older")
    append(tmp_path, Row(VIEW, b"later"))
    (tmp_path / "older").rename(tmp_path / "journal.db")
    with pytest.raises(JournalDamaged, match="are gone"):
        Opened(tmp_path)


def test_a_journal_that_is_gone_never_starts_empty_in_silence(tmp_path: Path) -> None:
    written(tmp_path, 3)
    (tmp_path / "journal.db").unlink()
    with pytest.raises(JournalDamaged, match="is gone, and held"):
        Opened(tmp_path)
    recovered = Opened(tmp_path, rejoin=True).recovered
    assert "is gone" in recovered.damage
    assert not recovered.new


def test_what_is_remembered_is_nobody_elses(tmp_path: Path) -> None:
    """Payloads, results and memory lie in a journal as they are."""
    written(tmp_path / "data", 1)
    assert (tmp_path / "data").stat().st_mode & 0o077 == 0


def test_nor_is_it_in_a_folder_into_which_others_may_look(tmp_path: Path) -> None:
    """As systemd makes it for a service. The same goes for a damaged journal, and for a backup."""
    data = tmp_path / "data"
    data.mkdir(0o755)
    written(data, 1)
    maintenance.export(data, tmp_path / "file")
    private = [data / "journal.db", tmp_path / "file"]
    assert [path.stat().st_mode & 0o077 for path in private] == [0, 0]
    (data / "mark").write_bytes(b"?")
    Opened(data, rejoin=True)
    private = [data / "journal.db", data / "damaged-1"]
    assert [path.stat().st_mode & 0o077 for path in private] == [0, 0]


def test_a_damaged_journal_of_another_replica_is_not_set_aside(tmp_path: Path) -> None:
    written(tmp_path, 3)
    (tmp_path / "mark").write_bytes(b"?")
    with pytest.raises(JournalForeign, match="not to replica 'b'"):
        Opened(tmp_path, rejoin=True, replica="b")
    assert not (tmp_path / "damaged-1").exists()


def test_an_older_format_is_refused_and_not_taken_for_damage(tmp_path: Path) -> None:
    Opened(tmp_path)
    data = b'{"agent": "kevin", "format": 0, "id": "x", "replica": "a"}'
    with sqlite3.connect(tmp_path / "journal.db") as db:
        db.execute("UPDATE rows SET data = ?, sum = ? WHERE seq = 1", (data, checksum(1, "journal", data)))
    db.close()
    with pytest.raises(JournalTooOld, match="format 0, this version of Actonce reads from 1 on: export it"):
        Opened(tmp_path, rejoin=True)
    assert not (tmp_path / "damaged-1").exists()


def test_a_disk_that_damages_again_and_again_is_said_to_fail(tmp_path: Path) -> None:
    Opened(tmp_path)
    for number in range(quarantine.QUARANTINED_MAX):
        (tmp_path / "mark").write_bytes(b"?")
        assert f"damaged-{number + 1}" in Opened(tmp_path, rejoin=True).recovered.damage
    (tmp_path / "mark").write_bytes(b"?")
    with pytest.raises(JournalUnreadable, match="8 damaged journals are kept"):
        Opened(tmp_path, rejoin=True)


class Killed(BaseException):
    """Stands for kill -9 between two system calls."""


def calls(monkeypatch: pytest.MonkeyPatch, kill_at: int) -> Callable[[], int]:
    """Count what `aside` does to files, and end there at the n-th time."""
    count = 0

    def counted(real: Callable[..., object]) -> Callable[..., object]:
        def call(*args: object, **rest: object) -> object:
            nonlocal count
            count += 1
            if count == kill_at:
                raise Killed
            return real(*args, **rest)

        return call

    for name in ("rename", "unlink", "mkdir"):
        monkeypatch.setattr(Path, name, counted(getattr(Path, name)))
    monkeypatch.setattr(os, "fsync", counted(os.fsync))
    return lambda: count


@pytest.mark.slow
def test_a_crash_at_any_step_of_setting_aside_loses_nothing_in_silence(tmp_path: Path) -> None:
    folder = tmp_path / "whole"
    durable = killed(folder, 6)
    with (folder / "mark").open("r+b") as file:
        file.write(b"9")  # what is damaged is the mark alone: all updates are there, and have to stay
    step, unfinished = 0, True
    while unfinished:
        step += 1
        copy = tmp_path / str(step)
        shutil.copytree(folder, copy)
        with pytest.MonkeyPatch.context() as patch:
            done = calls(patch, step)
            try:
                quarantine.quarantine(copy, "damaged on purpose", agent="kevin", replica="a")
            except Killed:
                pass
            else:
                unfinished = done() >= step
        recovered = Opened(copy, rejoin=True).recovered
        assert list(recovered.updates) == durable, step
        assert recovered.damage, step
        assert not recovered.new, step
        shutil.rmtree(copy)
    assert step > 10


@pytest.mark.slow
def test_setting_aside_that_does_not_come_to_its_end_leaves_no_copies(tmp_path: Path) -> None:
    """They would be the most that is on a full disk, and at the ninth one the replica would blame the disk."""
    killed(tmp_path, 6)
    (tmp_path / "mark").write_bytes(b"?")
    there = sorted(tmp_path.iterdir())
    for step in range(1, 12):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "fsync", failing(step))
            with pytest.raises(OSError, match="No space left"):
                quarantine.quarantine(tmp_path, "damaged on purpose", agent="kevin", replica="a")
        if (tmp_path / quarantine.REPLACING).exists():
            break  # from here on it is finished
        assert sorted(tmp_path.iterdir()) == there, step
    assert step > 4
    assert Opened(tmp_path).recovered.damage


@pytest.mark.slow
def test_copies_of_processes_that_were_killed_do_not_add_up(tmp_path: Path) -> None:
    killed(tmp_path, 6)
    (tmp_path / "mark").write_bytes(b"?")
    (tmp_path / "salvage-1234").mkdir()
    for _ in range(quarantine.QUARANTINED_MAX + 1):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(quarantine, "write_draft", kill)
            with pytest.raises(Killed):
                quarantine.quarantine(tmp_path, "damaged on purpose", agent="kevin", replica="a")
    assert "damaged-1" in Opened(tmp_path, rejoin=True).recovered.damage
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == ["damaged-1"]


def kill(*arguments: object, **rest: object) -> None:
    raise Killed


def failing(step: int) -> Callable[[int], None]:
    """An fsync that finds the disk full at the n-th time."""
    genuine = os.fsync

    def fsync(file: int) -> None:
        nonlocal step
        step -= 1
        if not step:
            raise OSError(errno.ENOSPC, "No space left on device")
        genuine(file)

    return fsync


def test_wherever_the_disk_fails_an_import_is_there_as_a_whole_or_not_at_all(tmp_path: Path) -> None:
    durable = written(tmp_path / "old", 3)
    maintenance.export(tmp_path / "old", tmp_path / "file")
    ends, step = list[str](), 0
    while ends[-1:] != ["done"]:
        step += 1
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "fsync", failing(step))
            try:
                maintenance.import_(tmp_path / str(step), tmp_path / "file", agent="kevin", replica="a")
                ends.append("done")
            except JournalFailed:
                ends.append("interrupted")
                with pytest.raises(JournalUnreadable, match="nothing is overwritten"):
                    maintenance.import_(tmp_path / str(step), tmp_path / "file", agent="kevin", replica="a")
            except JournalUnreadable:
                ends.append("nothing")
                assert [path.name for path in (tmp_path / str(step)).iterdir()] == ["lock"]
        recovered = Opened(tmp_path / str(step)).recovered
        assert list(recovered.updates) == (durable if ends[-1] != "nothing" else []), ends
        assert recovered.new
    assert {"nothing", "interrupted"} < set(ends)


@pytest.fixture
def journals() -> Iterator[list[SqliteJournal]]:
    opened: list[SqliteJournal] = []
    yield opened
    for journal in opened:
        journal.close()


def test_a_commit_is_shared_by_all_that_came_while_the_disk_was_slow(
    journals: list[SqliteJournal], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Group commit: while one fsync takes its time, a thousand rows wait, and go into the next one together."""
    commits: list[int] = []
    begun, released = threading.Event(), threading.Event()
    genuine = Store.append

    def slow(self: Store, rows: list[Row], state: str = "open", batches=()) -> None:
        commits.append(len(rows))
        begun.set()
        if len(commits) == 1:
            assert released.wait(WAIT_S)
        genuine(self, rows, state, batches)

    journal, _ = open_journal(tmp_path, agent="kevin", replica="a", post=lambda call: call(), on_error=fail)
    journals.append(journal)
    monkeypatch.setattr(Store, "append", slow)
    done: list[int] = []
    journal.append([Row(UPDATE, b"first")], lambda: done.append(0))
    assert begun.wait(WAIT_S)
    for number in range(1, 1001):
        journal.append([Row(UPDATE, b"%d" % number)], lambda number=number: done.append(number))  # type: ignore[misc]
    released.set()
    journal.close()
    assert commits[:2] == [1, 1000]
    assert done == list(range(1001))
