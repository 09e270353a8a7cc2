"""Quarantines a damaged journal and installs a new one. No crash leaves a folder that starts empty.

    damaged-1/           the files as they were found, for people
    journal.db.new       the new journal, whole and on disk before anything is replaced
    replacing            says that from here on the new one counts: a start that finds it finishes the replacement

The new journal has its own id, starts with the readable rows of the old one, and names its predecessor in its first row
("after"). See `actonce.storage.recovery` for why. If the old journal may have had an archive, the new one gets its
intact rows and is marked incomplete, so that the replica refills it from a peer before it acts.
"""

from __future__ import annotations

import json
import secrets  # noqa: TID251 - a new journal needs an id that no other has
import shutil
import sqlite3
import time  # noqa: TID251 - dates the new journal
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from errno import ENOENT
from pathlib import Path
from typing import Any

from actonce.core.errors import JournalForeign, JournalUnreadable
from actonce.core.files import sync_file
from actonce.core.journal import UPDATE, Row, checksum
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.migrations.formats import FIRST_FORMAT, has_archive
from actonce.storage.recovery import SNAPSHOT, make_document, readable_records, salvaged
from actonce.storage.sqlite import damage_marker, high_water_mark
from actonce.storage.sqlite.archive_builder import NewArchive, build, history_marker
from actonce.storage.sqlite.archive_salvage import ArchiveSalvage
from actonce.storage.sqlite.high_water_mark import make_mark, sync_folder
from actonce.storage.sqlite.salvage import Salvage, copy_readable, salvage
from actonce.storage.sqlite.store import CLOSED, FILE_NAME, connect, create_tables, log_of, write_head
from actonce_crdt import OLDEST_VERSION, Document, MeshVersion

DRAFT = FILE_NAME + ".new"
REPLACING = "replacing"
QUARANTINED_MAX = 8
"""Damaged journals that are kept in one folder. A disk that damages more of them is to be replaced."""


@dataclass(frozen=True, slots=True)
class RepairResult:
    """The result of a repair. `lost` names rows of the old journal; `kept` counts updates of the document."""

    journal: str
    lost: str
    kept: int
    quarantine_path: Path
    damage: str
    """All of it as one sentence."""
    archived: int
    """Archive rows in the new journal."""
    archived_lost: int
    """Archive rows that are known to be damaged or gone."""


def quarantine(folder: Path, why: str, *, agent: str, replica: str, alone: bool = False) -> RepairResult:
    """Replace the damaged journal in `folder`, whose lock the caller holds.

    Args:
        why: what is damaged, for people.
        alone: the user confirms that there is no other replica, and that lost work may be repeated; the next start may
            then use --new, and the archive counts as complete without its damaged rows.
            Otherwise the replica waits for a peer that has the data.

    Raises:
        JournalForeign: the journal is readably another replica's. Nothing changed.
        JournalUnreadable: too many damaged ones are here already. Nothing changed.
    sqlite3.Error and OSError pass through: nothing changed, or the next start finishes it.
    """
    quarantine_path = _quarantine_path(folder)
    copy = folder / "damaged.new"  # until all is there: who is killed here again and again keeps one copy, not many
    try:
        with salvage(folder) as left:
            _check_owner(folder, left, agent=agent, replica=replica)
            made = _draft_from(left, folder, quarantine_path, why=why, agent=agent, replica=replica, alone=alone)
        _copy_files(folder, copy)  # only now, so that the disk never holds this copy and that of the salvage
        copy.rename(quarantine_path)
        sync_folder(folder)
    except sqlite3.Error, OSError:
        for one in (copy, quarantine_path):
            shutil.rmtree(one, ignore_errors=True)
        with suppress(OSError):
            remove_draft(folder)
        raise
    install(folder)
    return made


def _check_owner(folder: Path, left: Salvage, *, agent: str, replica: str) -> None:
    names = (left.identity.get("agent", agent), left.identity.get("replica", replica))
    if names != (agent, replica):
        raise JournalForeign(
            f"the journal in {folder} is damaged, and belongs to replica {names[1]!r} of agent {names[0]!r}, "
            f"not to replica {replica!r} of agent {agent!r}"
        )


def _draft_from(
    left: Salvage, folder: Path, quarantine_path: Path, *, why: str, agent: str, replica: str, alone: bool
) -> RepairResult:
    rows = salvaged(left.verdict.rows)
    kept = len(rows)
    lost = left.verdict.lost or "no row that is known of"
    damage = (
        f"the journal was damaged ({why}): {lost} lost, {kept} updates went into a new journal, the damaged one "
        f"is kept in {quarantine_path}"
    )
    document = make_document([row.data for row in rows if row.kind == UPDATE])
    remains = ArchiveSalvage(left.copy)
    archive = NewArchive(rows=(), complete=True)
    journal_format = max(left.identity.get("format", FIRST_FORMAT), format_for(document))
    if has_archive(journal_format) or remains.exists:
        archive = NewArchive(rows=remains.rows(accept_loss=alone), complete=alone)
        if alone and not document.would_skip({}):
            rows.append(Row(UPDATE, history_marker(replica)))
    journal = secrets.token_hex(16)
    after = {"journal": left.journal, "damage": "" if alone else damage, "new": alone}
    head = write_draft(
        folder,
        agent=agent,
        replica=replica,
        journal=journal,
        rows=[_opened(left), *rows],
        after=after,
        archive=archive,
        journal_format=journal_format,
    )
    return RepairResult(
        journal=journal,
        lost=lost,
        kept=kept,
        quarantine_path=quarantine_path,
        damage=damage,
        archived=sum(head.rows.values()),
        archived_lost=remains.lost,
    )


def format_for(document: Document) -> int:
    """The format that keeps out the releases below the document's mesh version."""
    versions = (record.version for record in readable_records(document) if isinstance(record, MeshVersion))
    return max(versions, default=FIRST_FORMAT)


def _opened(left: Salvage) -> Row:
    before = [int(row.data) for row in left.verdict.rows if row.kind in ("opened", SNAPSHOT)]
    return Row("opened", str(max([int(time.time() * 1000), *before])).encode())


def _quarantine_path(folder: Path) -> Path:
    taken = [number for number in range(1, QUARANTINED_MAX + 1) if (folder / f"damaged-{number}").exists()]
    if len(taken) == QUARANTINED_MAX:
        raise JournalUnreadable(
            f"{QUARANTINED_MAX} damaged journals are kept in {folder}, which is the limit: replace this disk if it "
            "goes on damaging them, or remove those that nobody needs"
        )
    return folder / f"damaged-{next(number for number in range(1, QUARANTINED_MAX + 1) if number not in taken)}"


def _copy_files(folder: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(0o700)
    for source in (folder / FILE_NAME, log_of(folder / FILE_NAME), folder / high_water_mark.FILE_NAME):
        if source.is_file():
            copy_readable(source, target / source.name)
            with (target / source.name).open("rb") as file:
                sync_file(file.fileno())


def write_draft(
    folder: Path,
    *,
    agent: str,
    replica: str,
    journal: str,
    rows: Sequence[Row],
    after: dict[str, Any],
    archive: NewArchive,
    journal_format: int,
) -> ArchiveHead:
    """A whole journal beside the present one, on disk. It counts once `install` was called.

    It has at least `journal_format`, and never one that would need a migration. Returns the head of its archive.
    """
    draft = folder / DRAFT
    remove_draft(folder)
    journal_format = max(journal_format, OLDEST_VERSION)
    identity = {"format": journal_format, "id": journal, "agent": agent, "replica": replica, "after": after}
    rows = [Row("journal", json.dumps(identity, sort_keys=True).encode()), *rows]
    draft.touch(0o600)  # as in `journal_store.create`
    with closing(connect(draft)) as db:
        db.execute("BEGIN")
        create_tables(db)
        db.executemany(
            "INSERT INTO rows VALUES (?, ?, ?, ?)",
            [(seq, row.kind, row.data, checksum(seq, row.kind, row.data)) for seq, row in enumerate(rows, 1)],
        )
        write_head(db, len(rows), CLOSED)
        db.execute("COMMIT")
        head = build(db, archive)
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    with draft.open("rb") as file:
        sync_file(file.fileno())
    return head


def remove_draft(folder: Path) -> None:
    """Remove a draft that was not installed."""
    for suffix in ("-wal", "-shm", ""):
        (folder / (DRAFT + suffix)).unlink(missing_ok=True)


def install(folder: Path) -> None:
    """Put the draft in the place of the journal. From the first step on there is no way back, only on: `finish`."""
    replacing = folder / REPLACING
    with replacing.open("wb") as file:
        sync_file(file.fileno())
    sync_folder(folder)
    finish(folder)


def finish(folder: Path) -> None:
    """Finish a replacement that a crash interrupted. Does nothing when there is none."""
    path = folder / FILE_NAME
    draft = folder / DRAFT
    if not (folder / REPLACING).exists():
        return
    if draft.exists():
        # The old log must be gone before the new file has its name: SQLite would replay it into the new one.
        for file in (log_of(path), path.with_name(path.name + "-shm"), folder / high_water_mark.FILE_NAME):
            file.unlink(missing_ok=True)
        damage_marker.clear(folder)
        sync_folder(folder)
        draft.rename(path)
        sync_folder(folder)
    if not path.exists():  # else SQLite would make an empty one
        raise FileNotFoundError(ENOENT, "the journal that was to replace a damaged one is gone", str(path))
    with closing(connect(path)) as db:
        (seq,) = db.execute("SELECT seq FROM head").fetchone()
        (data,) = db.execute("SELECT data FROM rows WHERE seq = 1").fetchone()
    make_mark(folder, json.loads(data)["id"], seq)
    (folder / REPLACING).unlink()
    sync_folder(folder)
