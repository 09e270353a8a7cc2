"""Verifies the archive in the background, since a start does not read it.

A pass reads the rows in short transactions, with a long pause after each. It ends with the only checks that need one
view of everything, the totals and SQLite's structure. A read transaction keeps the write-ahead log from being reused,
so these are left out if they take too long. `actonce journal check` has no such limit.
"""

from __future__ import annotations

import sqlite3
import threading  # noqa: TID251 - verifies in a thread of its own
import time  # noqa: TID251 - limits its share of the CPU
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from actonce.core.errors import JournalDamaged, JournalError
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import make_row
from actonce.storage.sqlite import archive_check, damage_marker
from actonce.storage.sqlite.archive import read_head
from actonce.storage.sqlite.connection import open_read_only
from actonce.storage.sqlite.open_reads import OpenReads

FIRST_PASS_AFTER_S = 60.0
PASS_EVERY_S = 6 * 3600.0
"""The pause between the end of a pass and the next one."""
PAGE_S = 0.004
"""A page ends with the row that takes it beyond this time."""
PAUSE_FACTOR = 50
"""The pause after a page, as a multiple of the processor time that it took."""
RECOUNT_S_MAX = 10.0
STRUCTURE_BYTES_MAX = 512 * 1024 * 1024
"""SQLite's check of a file cannot be split, so it is left out above this size."""
PROGRESS_STEPS = 1000
"""SQLite instructions between two looks at the time."""


@dataclass(frozen=True, slots=True)
class Findings:
    """Where the scrubber reports. These are called on its own thread."""

    bad_row: Callable[[str], None]
    """The row with this key fails its checksum, or its columns do not match its data."""
    wrong_totals: Callable[[ArchiveHead, ArchiveHead], None]
    """The stated and the counted totals of one moment differ, although no row is missing."""
    failed: Callable[[JournalError], None]
    """The replica must stop. The scrubber has ended."""


class Scrubber:
    """The verifying thread of one open journal."""

    def __init__(self, path: Path, findings: Findings, reads: OpenReads | None = None) -> None:
        self._reads = reads or OpenReads()
        self._path = path
        self._findings = findings
        self._stopping = threading.Event()
        self._thread = threading.Thread(name="actonce-scrubber", target=self._run, daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """End the thread and wait for it."""
        self._stopping.set()
        self._thread.join()

    def _run(self) -> None:
        pause_s = FIRST_PASS_AFTER_S
        try:
            while not self._stopping.wait(pause_s):
                self.run_pass()
                pause_s = PASS_EVERY_S
        except JournalError as error:
            self._findings.failed(error)

    def run_pass(self) -> None:
        """Verify the archive once, on the caller's thread.

        Raises:
            JournalDamaged: the damage is beyond single rows. It is recorded for the next start.
        """
        try:
            with closing(open_read_only(self._path)) as db:
                self._verify_rows(db)
                self._verify_totals_in_time(db)
                self._verify_structure(db)
        except (sqlite3.Error, MemoryError) as error:
            failure = damage_marker.read_failure(self._path, error)
            if isinstance(failure, JournalDamaged):  # else a lock or a file limit: the next pass tries again
                raise failure from None

    def _verify_rows(self, db: sqlite3.Connection) -> None:
        """Rows that are written during the pass are left to the next one, or a busy replica would never end it."""
        (last,) = db.execute("SELECT coalesce(max(number), 0) FROM archive").fetchone()
        after: int | None = 0
        while after is not None and after < last:
            began_at = time.thread_time()
            with self._transaction(db):
                after = self._verify_page(db, after)
            if self._stopping.wait(PAUSE_FACTOR * (time.thread_time() - began_at)):
                return

    def _verify_page(self, db: sqlite3.Connection, after: int) -> int | None:
        """Returns the last change number of the page, or None at the end of the table."""
        deadline = time.monotonic() + PAGE_S
        for found in archive_check.scan(db, after):
            self._fail_on(archive_check.index_damage(db, found))
            if found.contents is None or make_row(found.row.key, found.contents) != found.row:
                self._findings.bad_row(found.row.key)
            if time.monotonic() >= deadline:
                return found.number
        return None

    def _verify_totals_in_time(self, db: sqlite3.Connection) -> None:
        deadline = time.monotonic() + RECOUNT_S_MAX
        with self._transaction(db):
            db.set_progress_handler(lambda: self._stopping.is_set() or time.monotonic() > deadline, PROGRESS_STEPS)
            try:
                self._verify_totals(db)
            except sqlite3.OperationalError as error:
                if error.sqlite_errorcode != sqlite3.SQLITE_INTERRUPT:
                    raise
            finally:
                db.set_progress_handler(None, 0)

    def _verify_totals(self, db: sqlite3.Connection) -> None:
        data = read_head(db)
        if data is None:
            raise damage_marker.record(self._path, "the head of its archive is missing or fails its checksum")
        stated = ArchiveHead.decode(data)
        counted = archive_check.recount(db)
        self._fail_on(archive_check.missing_rows(stated, sum(counted.rows.values())))
        if stated.totals != counted.totals:
            self._findings.wrong_totals(stated, counted)

    def _verify_structure(self, db: sqlite3.Connection) -> None:
        (size,) = db.execute("SELECT page_count * page_size FROM pragma_page_count(), pragma_page_size()").fetchone()
        if size <= STRUCTURE_BYTES_MAX and not self._stopping.is_set():
            with self._transaction(db):
                self._fail_on(archive_check.structure_damage(db, indexes=False))

    def _fail_on(self, damage: str) -> None:
        if damage:
            raise damage_marker.record(self._path, damage)

    @contextmanager
    def _transaction(self, db: sqlite3.Connection) -> Iterator[None]:
        db.execute("BEGIN")
        self._reads.begun_at[db] = self._reads.commits
        try:
            yield
        finally:
            del self._reads.begun_at[db]
            db.rollback()
