"""The journal on disk: SQLite in a thread of its own, with group commit.

All that was appended while one commit ran goes into the next, so the cost of an fsync is shared under load and nobody
waits when there is none. Rows that nothing waits for, such as the updates of peers, join the next commit that something
does wait for, or get their own after `LINGER_S`. `actonce.core.journal` is the contract, `store.py` the file format.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import secrets  # noqa: TID251 - a new journal needs an id that no other has
import sqlite3
import threading  # noqa: TID251 - SQLite runs in a thread of its own
import time  # noqa: TID251 - dates each opening, and paces the journal's thread
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import NamedTuple

from actonce.core.archive import ArchiveBatch
from actonce.core.errors import JournalDamaged, JournalError, JournalFailed, JournalInUse, JournalUnreadable
from actonce.core.files import lock_file, require_posix
from actonce.core.journal import Recovered, Row
from actonce.core.problems import Problem
from actonce.core.stopwatch import Stopwatch
from actonce.core.world import nothing
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.sqlite import damage_marker, place, quarantine, remnants
from actonce.storage.sqlite import store as journal_store
from actonce.storage.sqlite.archive import SqliteArchive
from actonce.storage.sqlite.connection import require_version
from actonce.storage.sqlite.high_water_mark import make_mark, read_mark
from actonce.storage.sqlite.locks import LocksLost, close_lock, lock_descriptors
from actonce.storage.sqlite.scrubber import Findings, Scrubber
from actonce.storage.sqlite.store import FILE_NAME, Store

log = logging.getLogger("actonce")

LOCK_NAME = "lock"
LINGER_S = 0.025
"""How long rows that nothing waits for stay in the queue, at most, while the disk is idle."""
RECOUNT_S = 1.0
"""How often a commit that only appends rows counts the free pages. It changes their number little."""

Post = Callable[[Callable[[], None]], object]
Durable = Callable[[], None]


@dataclass(frozen=True, slots=True)
class PendingSnapshot:
    """A queued snapshot, which replaces all rows: see `Journal.snapshot`."""

    update: bytes
    beside: tuple[Row, ...]


class _Queued(NamedTuple):
    """One call of `append` or `snapshot`."""

    content: Sequence[Row] | PendingSnapshot
    durable: Durable
    archive: ArchiveBatch | None = None


class SqliteJournal:
    """A `Journal` in a folder. Made by `open_journal`; its thread owns the database from opening to closing."""

    def __init__(self, folder: Path, lock: int, post: Post, on_error: Callable[[JournalError], None]) -> None:
        self._folder = folder
        self._lock = lock
        lock_descriptors.add(lock)
        self._post = post
        self._on_error = on_error
        self._queue = deque[_Queued]()
        self._filled = threading.Event()
        self._awaited = SimpleQueue[None]()
        """Holds a token while something waits for an item of the queue, so that its commit is due at once.

        It serves as a `threading.Event`, which is written in Python, and would cost five times as much in each commit.
        """
        self._closing = False
        self._is_last_group = False
        self.commits = Stopwatch(time.monotonic)
        self.displacement: Problem | None = None
        self._place = place.Place()
        self.reusable_bytes = 0
        """The free space within the file, as of a recent commit."""
        self._counted_at = 0.0
        self.archive = SqliteArchive(folder / FILE_NAME)
        self._thread = threading.Thread(name="actonce-journal", daemon=True, target=self._run)
        self._opened = SimpleQueue[Recovered | BaseException]()
        self._names = ("", "")
        self._rejoin = False
        self._scrubber: Scrubber | None = None
        self._overwrites = deque[tuple[Callable[[str], None], bool]]()
        self._closed = False

    def open(self, agent: str, replica: str, rejoin: bool) -> Recovered:
        self._names = (agent, replica)
        self._rejoin = rejoin
        self._thread.start()
        recovered = self._opened.get()
        if isinstance(recovered, BaseException):
            self.close()
            raise recovered
        return recovered

    def append(self, rows: Sequence[Row], durable: Durable, archive: ArchiveBatch | None = None) -> None:
        self._put(_Queued(rows, durable, archive))

    def snapshot(self, update: bytes, durable: Durable, beside: Sequence[Row] = ()) -> None:
        self._put(_Queued(PendingSnapshot(update, tuple(beside)), durable))

    def overwrite(self, done: Callable[[str], None], *, copies: bool) -> None:
        self._overwrites.append((done, copies))
        self._wake(is_awaited=True)

    def check_place(self) -> None:
        """Look whether the files are still in the folder. Call it regularly, on a thread that may block."""
        self._place.look()
        if self._place.is_lost:
            self._wake(is_awaited=True)

    def _put(self, item: _Queued) -> None:
        self._queue.append(item)
        self._wake(is_awaited=item.durable is not nothing)

    def _wake(self, *, is_awaited: bool) -> None:
        if is_awaited and self._awaited.empty():
            self._awaited.put(None)
        if not self._filled.is_set():
            self._filled.set()

    def start_scrubber(
        self, *, on_bad_row: Callable[[str], None], on_wrong_totals: Callable[[ArchiveHead, ArchiveHead], None]
    ) -> None:
        """Verify the archive in the background until `close`. The calls run on the engine thread: see `Findings`."""
        findings = Findings(
            bad_row=lambda key: self._notify(partial(on_bad_row, key)),
            wrong_totals=lambda stated, counted: self._notify(partial(on_wrong_totals, stated, counted)),
            failed=lambda error: self._notify(partial(self._on_error, error)),
        )
        self._scrubber = Scrubber(self._folder / FILE_NAME, findings, self.archive.reads)
        self._scrubber.start()

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        if self._scrubber is not None:
            self._scrubber.stop()
        self.archive.close()
        self._closing = True
        self._wake(is_awaited=True)
        self._thread.join()
        close_lock(self._lock)

    def _run(self) -> None:
        # The connection lives in this thread's frame alone: when a process ends without `close`, no garbage collector
        # may close it, since SQLite then removes the log, which would look like damage at the next start.
        try:
            store, recovered = open_store(self._folder, *self._names, self._rejoin)
        except BaseException as error:
            self._opened.put(error)
            return
        store.reads = self.archive.reads
        self._opened.put(recovered)
        del recovered  # this frame stays for as long as the journal is open
        try:
            self._write(store)
        except Exception as error:  # whatever it was: the engine must learn that nothing is durable any more
            self._notify(partial(self._on_error, _write_failure(self._folder, error)))
            while not self._is_last_group:
                self._wait_for_group()
                self._queue.clear()
        finally:
            with contextlib.suppress(sqlite3.Error, OSError):  # nothing is promised any more by now
                store.close()

    def _write(self, store: Store) -> None:
        """Commit group after group until `close`."""
        overwriting = self._overwrite_in_steps(store)
        self.reusable_bytes = store.reusable_bytes()
        path = self._folder / FILE_NAME
        self._place = place.Place(path, journal_store.log_of(path), self._folder / LOCK_NAME)
        while not self._is_last_group:
            self._wait_for_group()
            if self._place.is_lost and not self._wait_for_files(store):
                return
            if self._queue:
                self._commit_group(store)
            if self._overwrites and not self._closing:
                next(overwriting)
                self._filled.set()

    def _wait_for_files(self, store: Store) -> bool:
        """Commit nothing until the files are back in their place. Returns False if the journal is closed first."""
        self.commits.start()  # the watchdog sees a disk that hangs, so that the peers go on without us
        while self._place.is_lost and not store.is_deleted:
            if self.displacement is None:
                self._tell(place.moved(self._folder))
            if self._closing:
                return False
            time.sleep(LINGER_S)
        if store.is_deleted:
            self._tell(place.rescue(store, self._folder))
            while not self._closing:
                time.sleep(LINGER_S)
            return False
        self.displacement = None
        self.commits.stop()
        return True

    def _tell(self, displacement: Problem) -> None:
        self.displacement = displacement
        log.error("replica %s: %s", self._names[1], displacement)  # a program that embeds it prints no warnings

    def _overwrite_in_steps(self, store: Store) -> Iterator[None]:
        """Serve the calls of `overwrite`, and leave at least half of the time to commits."""
        while True:
            done, copies = self._overwrites[0]
            failure = ""
            try:
                if copies:
                    remnants.remove_copies(self._folder)
                began = time.monotonic()
                for _ in store.overwrite():
                    resume_at = 2 * time.monotonic() - began
                    yield
                    while (began := time.monotonic()) < resume_at:
                        yield
            except (sqlite3.OperationalError, OSError) as error:  # such as no room for a vacuum; no row is lost
                failure = str(error)
            self.reusable_bytes = store.reusable_bytes()
            self._overwrites.popleft()
            self._notify(partial(done, failure))
            yield

    def _wait_for_group(self) -> None:
        """Return once a commit is due. An event is cleared before the queue is read, so no item is missed.

        `_filled` stays set until the queue was empty for `LINGER_S`, so that only awaited rows wake a busy thread.
        """
        if not self._filled.is_set():
            self._filled.wait()
        with contextlib.suppress(Empty):
            self._awaited.get(timeout=LINGER_S)
        if not self._queue:
            self._filled.clear()
        self._is_last_group = self._closing

    def _commit_group(self, store: Store) -> None:
        rows: list[Row] = []
        batches: list[ArchiveBatch] = []
        durables: list[Durable] = []
        writes = False
        may_free_pages = False
        while self._queue:
            item = self._queue.popleft()
            if not writes and (item.content or item.archive is not None):
                writes = True
                self.commits.start()
            if isinstance(item.content, PendingSnapshot):
                store.append(rows, batches=batches)
                store.snapshot(item.content.update, item.content.beside)
                may_free_pages = True
                rows = []
                batches = []
            else:
                rows += item.content
            if item.archive is not None:
                batches.append(item.archive)
                may_free_pages = True
            if item.durable is not nothing:
                durables.append(item.durable)
        if rows or batches:
            store.checkpoint_early(not durables)
            store.append(rows, batches=batches)
        store.record_durable()
        if writes:
            self.commits.stop()
        if durables:
            self._notify(partial(call_each, durables))
        if may_free_pages or (writes and time.monotonic() >= self._counted_at + RECOUNT_S):
            self._counted_at = time.monotonic()
            self.reusable_bytes = store.reusable_bytes()

    def _notify(self, call: Callable[[], None]) -> None:
        with contextlib.suppress(RuntimeError):  # the engine's loop is closed
            self._post(call)


def call_each(calls: Sequence[Callable[[], None]]) -> None:
    for call in calls:
        call()


def open_journal(
    path: str | os.PathLike[str],
    *,
    agent: str,
    replica: str,
    post: Post,
    on_error: Callable[[JournalError], None],
    rejoin: bool = False,
) -> tuple[SqliteJournal, Recovered]:
    """Open the journal in the folder `path`, or make a new one there. Blocks: reads and verifies all but the archive.

    `post` runs a call on the engine's thread soon, in order, from any thread (`loop.call_soon_threadsafe`); it may
    raise RuntimeError once nobody listens. `on_error` is called there once, when a write fails: nothing is acknowledged
    after.

    `rejoin` means that there are peers to recover from. A damaged journal is then quarantined (see `quarantine.py`) and
    replaced by a new one with another id and the readable rows; `Recovered.damage` reports this. Otherwise a damaged
    journal is refused.

    A journal of an earlier release is migrated first: see `storage/migrations`.

    The new incarnation number is on disk, in the main file, before this returns. One process at a time can hold a
    journal (`flock` on `<path>/lock`, let go by the kernel when the process ends, however it ends).

    Raises:
        JournalInUse, JournalDamaged, JournalForeign, JournalTooNew, JournalTooOld, JournalUnreadable
        JournalFailed: the disk is full, or failed, during the opening.
    """
    folder = Path(path)
    journal = SqliteJournal(folder, take_lock(folder), post, on_error)
    return journal, journal.open(agent, replica, rejoin)


def take_lock(folder: Path) -> int:
    """The descriptor that holds the lock. A child that is forked shares it: see `locks.py`."""
    require_posix("a journal")
    require_version()
    try:
        folder.mkdir(0o700, parents=True, exist_ok=True)  # payloads and memory are private
        lock = _open_lock(folder / LOCK_NAME)
    except OSError as error:
        raise JournalUnreadable(f"no journal can be kept in {folder}: {error.strerror}") from None
    try:
        lock_file(lock, wait=False)
    except OSError as error:
        os.close(lock)
        if isinstance(error, BlockingIOError):
            who = "another process, or another Replica of this one"
            raise JournalInUse(f"the journal in {folder} is in use by {who}") from None
        raise JournalUnreadable(f"the journal in {folder} cannot be locked: {error.strerror}") from None
    return lock


def _open_lock(path: Path) -> int:
    try:
        return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        if error.errno != errno.EROFS:
            raise
        return os.open(path, os.O_RDONLY)  # systems mount a failing disk so: what is there can be checked and exported


def open_store(folder: Path, agent: str, replica: str, rejoin: bool) -> tuple[Store, Recovered]:
    path = folder / FILE_NAME
    try:
        quarantine.finish(folder)
        try:
            recovered, seq = recover_or_create(folder, agent, replica)
        except JournalDamaged as error:
            if not rejoin:
                raise
            quarantine.quarantine(folder, error.what, agent=agent, replica=replica)
            recovered, seq = recover_or_create(folder, agent, replica)
        now_ms = int(time.time() * 1000)  # above those of a journal that was lost, or was set back since
        recovered = replace(recovered, incarnation=max(recovered.incarnation + 1, now_ms))
        store = Store(path, seq, recovered.journal_id)
        try:
            recovered = replace(recovered, archive_head=store.migrate(recovered.archive_head))
            store.append([Row("opened", str(recovered.incarnation).encode())])
            store.vacuum_if_cheap()
            store.checkpoint()
        except BaseException:
            with contextlib.suppress(sqlite3.Error, OSError):
                store.close()
            raise
    except (sqlite3.Error, OSError) as error:
        raise _write_failure(folder, error) from None
    return store, recovered


def recover_or_create(folder: Path, agent: str, replica: str) -> tuple[Recovered, int]:
    """What the journal holds, and its last seq. Where there never was one, a new one is made; and only there."""
    path = folder / FILE_NAME
    if not os.path.lexists(path):
        what = ""
        if journal_store.log_of(path).exists():
            what = f"{path} is gone but its write-ahead log is there"
        elif (marked := read_mark(folder)) is not None:
            what = f"{path} is gone, and held {marked.seq} rows"
        if what:
            raise JournalDamaged(
                f"{what}: put it back, or start with --join to refetch everything from the peers; "
                "for a replica that is to begin anew, move the whole folder aside",
                what,
            )
        damage_marker.clear(folder)
        journal_store.create(path, agent=agent, replica=replica, journal_id=secrets.token_hex(16))
    recovered, seq = journal_store.read(path, agent=agent, replica=replica)
    if read_mark(folder) is None:
        make_mark(folder, recovered.journal_id, seq)
    return recovered, seq


def _write_failure(folder: Path, error: Exception) -> JournalError:
    if damage_marker.is_corruption(error):
        return damage_marker.record(folder / FILE_NAME, f"a write met damage: {error}")
    return failed(folder, error)


def failed(folder: Path, error: Exception) -> JournalError:
    if isinstance(error, LocksLost):
        return JournalFailed(
            f"another program has reset the write-ahead log in {folder}. On this system, a process that reads the "
            "files of its own journal loses their locks: keep the folder (--data) out of your tools' reach, then start "
            "again"
        )
    if locked := journal_store.lock_failure(folder / FILE_NAME, error):
        return locked
    code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    if code == sqlite3.SQLITE_READONLY or isinstance(error, PermissionError):
        why = error.strerror if isinstance(error, OSError) else error
        return JournalUnreadable(f"the journal in {folder} cannot be opened for writing: {why}")
    full = code == sqlite3.SQLITE_FULL or (isinstance(error, OSError) and error.errno == errno.ENOSPC)
    advice = "free the disk" if full else "look at the disk (dmesg, SMART)"
    if getattr(error, "sqlite_errorcode", 0) in journal_store.NO_INDEX:
        advice = "free the disk or, if another system shares this folder (Windows, a host), use another one (--data)"
    return JournalFailed(f"writing the journal in {folder} failed: {error}; {advice}, then start again")
