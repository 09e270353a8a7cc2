"""Export and import of a journal as one file, for backups, moves to other disks and new meshes.

An export holds the replicated state (document, texts, archive and blobs) and none of a replica's local state. An import
is a new journal with a new id and no view. So a restored backup is never trusted as a replica's own history, and any
replica's export serves for all of them. Only the document is held in memory. `export_file.py` has the format.
"""

from __future__ import annotations

import json
import os
import secrets  # noqa: TID251 - a new journal needs an id that no other has
import shutil
import sqlite3
import time  # noqa: TID251 - dates a backup and an imported journal
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from actonce.core.errors import ConfigError, ExportRefused, JournalFailed, JournalUnreadable
from actonce.core.files import sync_file
from actonce.core.journal import TEXT, UPDATE, Row
from actonce.storage.archive_head import ArchiveHead
from actonce.storage.archive_rows import Contents, RowInvalid, check_belongs, read_contents
from actonce.storage.blobs.files import BlobFiles, digest_of
from actonce.storage.recovery import make_document, make_texts, readable_records
from actonce.storage.sqlite import archive_check, quarantine
from actonce.storage.sqlite import store as journal_store
from actonce.storage.sqlite.archive_builder import NewArchive, history_marker
from actonce.storage.sqlite.disk_set import DiskSet
from actonce.storage.sqlite.export_file import Export, ExportedRow, ExportReader, ExportWriter
from actonce.storage.sqlite.high_water_mark import read_mark, sync_folder
from actonce.storage.sqlite.renewal import renewed, renewed_rows, renewed_texts
from actonce.storage.sqlite.store import ARCHIVE_HEAD, FILE_NAME
from actonce_crdt import CrdtError, Document, blob_refs

REFILL = "let the replica run with --join until a peer has repaired that, or back up another replica"
ACCEPT = "if no replica has the data, see `actonce journal repair --help`"


def export_journal(path: Path, file: Path, *, live: bool, skip_lost_blobs: bool = False) -> Export:
    """Write one verified moment of the journal at `path` into `file`: whole and on disk, or not at all.

    Args:
        live: a replica runs on the journal. Otherwise the caller holds its lock.
        skip_lost_blobs: leave out the blobs that are missing or damaged, instead of failing.

    Raises:
        ConfigError: the file is there already, or cannot be written.
        JournalError: the journal is damaged, incomplete, or not readable by this version.
    """
    has_log = live or journal_store.check_files(path)
    blobs = BlobFiles(path.parent)
    with ExitStack() as stack:
        if live:
            _pin(stack, blobs)
        referenced = stack.enter_context(closing(DiskSet[bytes]()))
        # The blobs are copied after this transaction, because it keeps the write-ahead log from being reused.
        with journal_store.reading(path, has_log=has_log) as db:
            seq, rows = journal_store.read_rows(path, db, has_log)
            identity = json.loads(rows[0].data)
            if not live:
                journal_store.check_mark(path, identity["id"], seq)
            updates = [row.data for row in rows if row.kind == UPDATE]
            texts = [row.data for row in rows if row.kind == TEXT]
            document = _valid_document(updates, texts)
            writer = stack.enter_context(_writing(file, identity, document, updates, texts))
            if rows[-1].kind != ARCHIVE_HEAD:  # the journal has not been migrated, and has neither archive nor blobs
                return writer.finish()
            for record in readable_records(document):
                for digest in blob_refs(record):
                    referenced.add(digest)
            _copy_rows(path, db, ArchiveHead.decode(rows[-1].data), writer, referenced)
        return writer.finish(blobs_lost=_copy_blobs(blobs, referenced, writer, skip_lost=skip_lost_blobs))


def _pin(stack: ExitStack, blobs: BlobFiles) -> None:
    """Without a pin, a blob may be collected during a long backup, which then fails and can be repeated."""
    with suppress(OSError):
        owner = blobs.folder.stat()
        stack.enter_context(blobs.pinned())
        if os.geteuid() == 0:  # the replica must be able to open a lock file that we have created
            os.chown(blobs.folder / "pin", owner.st_uid, owner.st_gid, follow_symlinks=False)


def _valid_document(updates: Sequence[bytes], texts: Sequence[bytes]) -> Document:
    try:
        make_texts(texts)
        return make_document(updates)
    except CrdtError as error:
        raise JournalUnreadable(f"the journal holds an update that is not valid: {error}") from None


def _copy_rows(
    path: Path, db: sqlite3.Connection, head: ArchiveHead, writer: ExportWriter, referenced: DiskSet[bytes]
) -> None:
    if not head.complete:
        raise ExportRefused(f"the archive in {path} may lack rows since a repair: {REFILL}; {ACCEPT}")
    count = 0
    for found in archive_check.scan(db):
        if found.contents is None or found.contents.incomplete:
            raise ExportRefused(f"the archived row {found.row.key!r} in {path} is damaged: {REFILL}; {ACCEPT}")
        writer.add_row(ExportedRow(found.row.key, found.row.data))
        count += 1
        for digest in found.contents.blobs:
            referenced.add(digest)
    if missing := archive_check.missing_rows(head, count):
        raise journal_store.damaged(path, missing)


def _copy_blobs(blobs: BlobFiles, digests: Iterable[bytes], writer: ExportWriter, *, skip_lost: bool) -> int:
    """Returns how many were left out."""
    lost = 0
    for digest in digests:
        found = blobs.read(digest)
        if isinstance(found, bytes):
            writer.add_blob(found)
        elif skip_lost:
            lost += 1
        else:
            raise ExportRefused(
                f"the blob {blobs.path(digest)} is {found.value}: {REFILL}; if no replica has it, use --skip-lost-blobs"
            )
    return lost


def write_export(file: Path, identity: dict[str, Any], updates: Sequence[bytes], texts: Sequence[bytes]) -> Export:
    """Export a document that has no archive. Raises as `export_journal` does."""
    with _writing(file, identity, _valid_document(updates, texts), updates, texts) as writer:
        return writer.finish()


@contextmanager
def _writing(
    file: Path,
    identity: dict[str, Any],
    document: Document,
    updates: Sequence[bytes],
    texts: Sequence[bytes],
) -> Iterator[ExportWriter]:
    """Write under another name, which becomes `file` if the block ends without an error."""
    draft = file.with_name(file.name + ".new")
    if os.path.lexists(file):
        raise ConfigError(f"{file} is there already: name another file, nothing is overwritten")
    try:
        draft.unlink(missing_ok=True)
        draft.touch(0o600, exist_ok=False)  # payloads and memory are private; never follow a symlink
        with draft.open("wb") as out:
            yield ExportWriter(
                out,
                identity=identity,
                document=document,
                updates=updates,
                texts=texts,
                made_at=time.time(),
            )
            out.flush()
            sync_file(out.fileno())
        draft.rename(file)
        sync_folder(file.absolute().parent)
    except OSError as error:
        raise ConfigError(f"{file} cannot be written: {error.strerror}") from None
    finally:
        with suppress(OSError):  # it was renamed; or where nothing can be written, nothing can be removed either
            draft.unlink()


@contextmanager
def _reading(file: Path) -> Iterator[ExportReader]:
    try:
        source = file.open("rb")
    except OSError as error:
        raise ConfigError(f"{file} cannot be read: {error.strerror}") from None
    with source:
        yield ExportReader(file, source)


def verify_export(file: Path, *, agent: str) -> Export:
    """Verify an export of this agent to its last byte.

    Raises:
        ConfigError: it cannot be read.
        ExportRefused: it is none, is damaged, is another agent's, or was made by a later version.
    """
    with _reading(file) as reader:
        return _finish(file, reader, agent)


def _finish(file: Path, reader: ExportReader, agent: str) -> Export:
    made = reader.finish()
    if made.agent != agent:
        raise ExportRefused(f"{file} holds the journal of agent {made.agent!r}, not of {agent!r}")
    return made


def import_journal(folder: Path, file: Path, *, agent: str, replica: str, renew: bool = False) -> Export:
    """Make the journal in `folder`, whose lock the caller holds, from a file. All or nothing.

    Args:
        renew: see `renewal.py`.

    Raises:
        ConfigError, ExportRefused: see `verify_export`.
        JournalUnreadable: a journal is there, or was; or none can be made.
        JournalFailed: it is made, and could not be put in its place: the next start does that.
    """
    if os.path.lexists(folder / FILE_NAME) or read_mark(folder) is not None:
        raise JournalUnreadable(f"there is a journal in {folder}: move it aside, nothing is overwritten")
    blobs = BlobFiles(folder)
    had_blobs = blobs.folder.exists()
    try:
        with _reading(file) as reader:
            made = _write_draft(folder, reader, replica=replica, agent=agent, renew=renew)
            for data in reader.blobs():
                blobs.write(digest_of([data]), [data])
            exported = _finish(file, reader, agent)
        quarantine.install(folder)
    except (sqlite3.Error, OSError) as error:
        if _is_committed(folder):
            raise JournalFailed(
                f"the import into {folder} was interrupted: {error}; the next start finishes it"
            ) from None
        raise JournalUnreadable(f"no journal can be made in {folder}: {error}") from None
    finally:
        if not _is_committed(folder):
            with suppress(OSError):
                quarantine.remove_draft(folder)
            if not had_blobs:
                shutil.rmtree(blobs.folder, ignore_errors=True)
    return replace(exported, **made)


def _is_committed(folder: Path) -> bool:
    return any(os.path.lexists(folder / name) for name in (quarantine.REPLACING, FILE_NAME))


def _write_draft(folder: Path, reader: ExportReader, *, agent: str, replica: str, renew: bool) -> dict[str, Any]:
    """Returns the fields of `Export` that describe the new journal."""
    updates: Sequence[bytes] = reader.updates
    texts: Sequence[bytes] = reader.texts
    document = reader.document
    archived = _parsed_rows(reader)
    if renew:
        updates = [*renewed(updates), history_marker(replica)]
        texts = renewed_texts(texts)
        document = make_document(updates)
        archived = renewed_rows(archived, document)
    rows = [Row("opened", b"%d" % int(time.time() * 1000)), *(Row(UPDATE, update) for update in updates)]
    rows += [Row(TEXT, text) for text in texts]
    head = quarantine.write_draft(
        folder,
        agent=agent,
        replica=replica,
        journal=secrets.token_hex(16),
        rows=rows,
        after={"imported": reader.header.get("journal"), "made_at": reader.header.get("made_at"), "new": True},
        archive=NewArchive(rows=archived, complete=True),
        journal_format=quarantine.format_for(document),
    )
    digest = head.digest_with(document.digest).hex()
    return {"digest": digest, "entries": document.entry_count, "archived": sum(head.rows.values())}


def _parsed_rows(reader: ExportReader) -> Iterator[tuple[str, Contents]]:
    for key, data in reader.rows():
        try:
            contents = read_contents(data)
            check_belongs(key, contents)
        except RowInvalid:
            raise reader.damaged() from None
        yield key, contents
