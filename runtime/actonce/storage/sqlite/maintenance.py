"""Journal maintenance: check, repair, export and import for a stopped replica, and backup for a running one.

Each function takes the folder of a journal and returns facts as a JSON-like dictionary.
"""

from __future__ import annotations

import json
import os
import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from actonce.core.blob_store import BlobStatus
from actonce.core.errors import ConfigError, JournalDamaged, JournalInUse, JournalUnreadable
from actonce.core.journal import UPDATE, Recovered, Row
from actonce.core.naming import check_name
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import make_row
from actonce.storage.blobs.files import BlobFiles
from actonce.storage.recovery import make_document, readable_records
from actonce.storage.sqlite import archive_check, high_water_mark, quarantine
from actonce.storage.sqlite import backup as backup_file
from actonce.storage.sqlite import store as journal_store
from actonce.storage.sqlite.disk_set import DiskSet
from actonce.storage.sqlite.export_file import Export
from actonce.storage.sqlite.journal import failed, take_lock
from actonce.storage.sqlite.salvage import salvage
from actonce.storage.sqlite.store import ARCHIVE_HEAD, FILE_NAME, log_of
from actonce_crdt import CrdtError, blob_refs

Facts = dict[str, Any]


@contextmanager
def held(folder: Path, *, new: bool = False) -> Iterator[None]:
    """Hold the lock of the journal in `folder`, so that no replica runs on it meanwhile.

    Raises:
        JournalInUse, JournalUnreadable
    """
    if not new:
        _require_journal(folder)
    try:
        lock = take_lock(folder)
    except JournalInUse:
        raise JournalInUse(
            f"the journal in {folder} is in use by a running replica: stop it first, or use `actonce journal backup`"
        ) from None
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        raise failed(folder, error) from None
    finally:
        os.close(lock)


def check(folder: Path) -> Facts:
    """Whether the journal is as it was written. Changes nothing, but for what a crash left to be finished.

    Raises:
        JournalError: there is none, or it cannot be read by this version.
    """
    with held(folder):
        return _check(folder)


def _check(folder: Path) -> Facts:
    quarantine.finish(folder)
    kept = sorted(str(path) for path in folder.glob("damaged-*"))
    facts: Facts = {"data": str(folder), "damage": "", "lost": "", "set_aside": kept}
    facts["bytes"] = _size(folder / FILE_NAME)
    facts |= {"archived": 0, "archived_incomplete": 0, "archive_complete": True}
    facts |= {"blobs": 0, "blobs_damaged": 0, "blobs_missing": 0}
    try:
        return facts | _verify(_file(folder))
    except JournalDamaged as error:
        damage = error.what
    with salvage(folder) as left:
        facts |= _describe(left.identity | {"id": left.journal}, left.verdict.rows)
        return facts | {"damage": damage, "lost": left.verdict.lost}


def _describe(identity: dict[str, Any], rows: Sequence[Row]) -> Facts:
    return {
        "agent": identity.get("agent", ""),
        "replica": identity.get("replica", ""),
        "journal": identity["id"],
        "rows": sum(row.kind != ARCHIVE_HEAD for row in rows),
        "updates": sum(row.kind == UPDATE for row in rows),
    }


def _verify(path: Path) -> Facts:
    """
    Raises:
        JournalDamaged: the first damage that is found in the database.
    """
    has_log = journal_store.check_files(path)
    with journal_store.reading(path, has_log=has_log) as db, closing(DiskSet[bytes]()) as referenced:
        seq, rows = journal_store.read_rows(path, db, has_log)
        identity = json.loads(rows[0].data)
        journal_store.check_mark(path, identity["id"], seq)
        try:
            document = make_document([row.data for row in rows if row.kind == UPDATE])
        except CrdtError as error:
            raise journal_store.damaged(path, f"it holds an update that is not valid: {error}") from None
        facts = _describe(identity, rows) | {"format": identity["format"], "entries": document.entry_count}
        head = ArchiveHead()
        if rows[-1].kind == ARCHIVE_HEAD:
            head = ArchiveHead.decode(rows[-1].data)
            for record in readable_records(document):
                for digest in blob_refs(record):
                    referenced.add(digest)
            facts |= _verify_archive(path, db, head, referenced)
            facts |= _verify_blobs(BlobFiles(path.parent), referenced)
    return facts | {"digest": head.digest_with(document.digest).hex()}


def _verify_archive(path: Path, db: sqlite3.Connection, head: ArchiveHead, referenced: DiskSet[bytes]) -> Facts:
    def fail_on(damage: str) -> None:
        if damage:
            raise journal_store.damaged(path, damage)

    fail_on(archive_check.structure_damage(db, indexes=True))
    counted = ArchiveHead()
    incomplete = 0
    for found in archive_check.scan(db):
        key = found.row.key
        if found.contents is None:
            raise journal_store.damaged(path, f"the archived row {key!r} fails its checksum")
        if make_row(key, found.contents) != found.row:
            raise journal_store.damaged(path, f"the columns of the archived row {key!r} do not match its data")
        fail_on(archive_check.index_damage(db, found))
        counted.count(found.row, 1)
        incomplete += found.contents.incomplete
        for digest in found.contents.blobs:
            referenced.add(digest)
    count = sum(counted.rows.values())
    fail_on(archive_check.missing_rows(head, count))
    if head.totals != counted.totals:
        raise journal_store.damaged(path, "the totals of its archive do not match its rows")
    return {"archived": count, "archived_incomplete": incomplete, "archive_complete": head.complete}


def _verify_blobs(blobs: BlobFiles, digests: Iterable[bytes]) -> Facts:
    found = Counter(map(blobs.verify, digests))
    return {
        "blobs": found[BlobStatus.INTACT],
        "blobs_damaged": found[BlobStatus.DAMAGED],
        "blobs_missing": found[BlobStatus.MISSING],
    }


def _require_journal(folder: Path) -> None:
    files = (FILE_NAME, log_of(Path(FILE_NAME)).name, high_water_mark.FILE_NAME, quarantine.REPLACING)
    try:
        found = os.listdir(folder)
    except PermissionError as error:
        raise JournalUnreadable(f"{folder} cannot be read: {error.strerror}") from None
    except OSError:
        found = []
    if not any(name in found for name in files):
        raise JournalUnreadable(f"there is no journal in {folder}: name the folder that `actonce run` used with --data")


def _file(folder: Path) -> Path:
    path = folder / FILE_NAME
    if not os.path.lexists(path):
        raise journal_store.damaged(path, "it is gone, and what is left beside it says that it was there")
    return path


def _read(folder: Path, names: dict[str, str]) -> Recovered:
    recovered, _ = journal_store.read(_file(folder), agent=names["agent"], replica=names["replica"])
    return recovered


def repair(folder: Path, *, agent: str | None = None, replica: str | None = None, alone: bool = False) -> Facts:
    """Replace a damaged journal. An intact one is replaced only with `alone`, and only if it waits for a peer.

    Args:
        agent, replica: names, where damage hides them.
        alone: see `quarantine.quarantine`.

    Raises:
        ConfigError: the names are hidden, and were not given.
        JournalError: there is none, it cannot be read by this version, or it is another one's than was named.
    """
    with held(folder):
        found = _check(folder)
        if alone and not found["damage"] and _waits_for_peer(folder, found):
            found["damage"] = "it waits for a replica that remembers"
        if not found["damage"]:
            return found
        names = {"agent": agent or found["agent"], "replica": replica or found["replica"]}
        if not all(names.values()):
            raise ConfigError(f"damage hides whose journal {folder} is: say so with --agent NAME and --name NAME")
        for what, name in names.items():
            check_name(f"the {what}", name)
        made = quarantine.quarantine(folder, found["damage"], **names, alone=alone)
    facts = {"data": str(folder), "damage": made.damage, "lost": made.lost, **names, "journal": made.journal}
    return facts | {
        "replaces": found["journal"],
        "updates": made.kept,
        "archived": made.archived,
        "archived_lost": made.archived_lost,
        "aside": str(made.quarantine_path),
        "alone": alone,
    }


def _waits_for_peer(folder: Path, found: Facts) -> bool:
    """Whether a replica on this journal needs data from a peer, as after an earlier repair."""
    if found["archived_incomplete"] or not found["archive_complete"]:
        return True
    recovered = _read(folder, found)
    return recovered.view is None and not recovered.new


def vacuum(folder: Path) -> Facts:
    """Return the free pages of a stopped replica's journal to the file system. It keeps its id and content.

    Raises:
        JournalError: there is no journal, it is damaged, a replica runs on it, or the disk has no room for a copy.
    """
    with held(folder):
        quarantine.finish(folder)
        path = _file(folder)
        identity, seq, _ = journal_store.read_file(path)
        journal_store.check_mark(path, identity["id"], seq)
        before = _size(path)
        with closing(journal_store.Store(path, seq, identity["id"])) as store:
            store.vacuum()
            store.checkpoint()
        return {"data": str(folder), "bytes_before": before, "bytes": _size(path)}


def _size(path: Path) -> int:
    return sum(file.stat().st_size for file in (path, log_of(path)) if file.exists())


def export(folder: Path, file: Path, *, skip_lost_blobs: bool = False) -> Facts:
    """Write the state of a stopped replica into `file`.

    Raises:
        JournalError: there is no journal, it is damaged or incomplete, or a replica runs on it.
        ConfigError: the file is there, or cannot be written.
    """
    with held(folder):
        quarantine.finish(folder)
        made = backup_file.export_journal(_file(folder), file, live=False, skip_lost_blobs=skip_lost_blobs)
    return _facts(folder, file, made)


def backup(folder: Path, file: Path, *, skip_lost_blobs: bool = False) -> Facts:
    """The same, whether a replica runs on the journal or not."""
    with suppress(JournalInUse):
        return export(folder, file, skip_lost_blobs=skip_lost_blobs)
    made = backup_file.export_journal(_file(folder), file, live=True, skip_lost_blobs=skip_lost_blobs)
    return _facts(folder, file, made)


def import_(folder: Path, file: Path, *, agent: str, replica: str, renew: bool = False) -> Facts:
    """Make a journal from `file` in a folder that has none. `renew`: without the client ids of the past.

    Raises:
        ConfigError, ExportRefused, JournalError: nothing changed, unless the message says that a start goes on.
    """
    check_name("a replica", replica)
    check_name("an agent", agent)
    backup_file.verify_export(file, agent=agent)  # before any folder is made
    with held(folder, new=True):
        quarantine.finish(folder)  # of an import that was killed, too
        made = backup_file.import_journal(folder, file, agent=agent, replica=replica, renew=renew)
    return _facts(folder, file, made) | {"replica": replica}


def _facts(folder: Path, file: Path, made: Export) -> Facts:
    return {"data": str(folder), "file": str(file), **asdict(made)}
