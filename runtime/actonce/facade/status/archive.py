"""The size and health of the archive, and the progress of a catch-up. Read-only."""

from __future__ import annotations

from collections.abc import Iterator

from actonce.core.archive import LIVE
from actonce.core.problems import Problem
from actonce.facade.status.progress import progress_text
from actonce.facade.status.results import ArchiveStatus, CatchUpStatus
from actonce.mesh.archive_sync import CatchUpProgress
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import OPEN, is_task_key, subject
from actonce.storage.expiry import has_unknown_pins
from actonce.storage.ledger import Ledger
from actonce.storage.retention import DEAD_LETTERS
from actonce_crdt import ERASED, MOVED


def status(archive: Archive, progress: CatchUpProgress | None) -> ArchiveStatus:
    """Return the archive's totals, which cost nothing to read. Rows without a kind are not those of tasks."""
    rows = archive.head.rows
    return ArchiveStatus(
        tasks=sum(count for (kind, _), count in rows.items() if kind),
        memory_keys=rows.get(("", LIVE), 0),
        bytes=archive.head.size,
        damaged=len(archive.incomplete),
        complete=archive.head.complete,
        catch_up=_catch_up(progress) if progress is not None else None,
    )


def _catch_up(progress: CatchUpProgress) -> CatchUpStatus:
    return CatchUpStatus(
        peer=progress.peer,
        rows_checked=progress.rows_checked,
        rows_total=progress.rows_total,
        bytes_fetched=progress.bytes_fetched,
    )


def warnings(archive: Archive, progress: CatchUpProgress | None) -> Iterator[Problem]:
    """Warn of a catch-up under way, of damaged rows, and of rows that may have been lost with a damaged journal."""
    if progress is not None:
        yield Problem(
            "archive catch-up",
            f"{progress_text(_catch_up(progress))}. This replica lags behind until the copy is complete. Wait, and "
            f"keep {progress.peer} reachable.",
        )
    if archive.incomplete:
        key = min(archive.incomplete)
        count = len(archive.incomplete)
        example = f"task {subject(key)}" if is_task_key(key) else "a value in memory"
        yield Problem(
            "damaged rows",
            f"the archive has {count} damaged {'row' if count == 1 else 'rows'}, such as that of {example}. Reads of "
            "a damaged row fail, and listings and counts omit it, until a peer supplies it. Keep a peer reachable, "
            "and check the disk.",
        )
    conversations = {turn.conversation for turn in archive.head.damaged_open.values() if turn.conversation}
    if conversations:
        count = len(conversations)
        yield Problem(
            "damaged turns",
            f"{count} {'conversation waits' if count == 1 else 'conversations wait'} for the repair of a damaged turn, "
            f"such as {min(conversations)}. Its other turns do not start here until a peer supplies the row. Keep a "
            "peer reachable; without one, use `actonce journal repair`.",
        )
    if has_unknown_pins(archive):
        yield Problem(
            "unknown pins",
            "finished tasks are kept beyond their retention, because a damaged open task may need their outcomes. "
            "Keep a peer reachable; without one, use `actonce journal repair`.",
        )
    if not archive.head.complete:
        yield Problem(
            "incomplete archive",
            "the archive is incomplete: rows may have been lost when the journal was damaged. Finished tasks and "
            "memory may be missing here until a peer's archive has been read. Keep a peer reachable.",
        )


def lasting_warnings(ledger: Ledger) -> Iterator[Problem]:
    """For a disk that is nearly full: name the tasks that no waiting will remove."""
    lasting = ledger.retention.lasting
    tasks = dead_letters = messages = 0
    for (kind, label), count in ledger.archive.head.rows.items():
        if kind:
            tasks += count
        if label in DEAD_LETTERS and kind not in lasting.exempt:
            dead_letters += count
        elif kind in lasting.chats and label not in (OPEN, ERASED, MOVED):
            messages += count
    if dead_letters:
        yield Problem(
            "lasting dead letters",
            f"the disk is filling up, and {dead_letters:,} of its {tasks:,} archived tasks are dead letters, which do "
            "not expire. Retry or drop them (`actonce dead list`), or give their kinds a `retention=`.",
        )
    if messages:
        yield Problem(
            "lasting messages",
            f"the disk is filling up, and {messages:,} of its {tasks:,} archived tasks are messages of chats, which do "
            "not expire. Delete chats (`actonce conversations delete`), or give their kinds a `retention=`.",
        )
