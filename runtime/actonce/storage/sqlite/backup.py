"""Export and import of a journal as one file, for backups, moves to other disks and new meshes. The file is text:

    {"actonce export": 1, "agent": ..., "replica": ..., "journal": ..., "digest": ..., "entries": ..., "made_at": ...}
    base64 of an update                   as many as there are
    "text " and base64                    an update of the texts' document, as many as there are
    {"updates": ..., "texts": ..., "sum": ...}          BLAKE2b-128 of all lines before, as hex

An export holds the replicated document and none of a replica's local state. An import is a new journal with a new id
and no view. So a restored backup is never trusted as a replica's own history, and any replica's export serves for all
of them.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
import os
import secrets
import sqlite3
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from actonce.core.errors import ConfigError, ExportRefused, JournalError, JournalFailed, JournalUnreadable
from actonce.core.journal import TEXT, UPDATE, Row
from actonce.storage.sqlite import quarantine
from actonce.storage.sqlite import store as journal_store
from actonce.storage.sqlite.high_water_mark import read_mark, sync_folder
from actonce.storage.sqlite.store import FILE_NAME
from actonce_crdt import Cell, CrdtError, Document, EntryInvalid, State, TextDocument, decode

FORMAT = 1
MAGIC = "actonce export"
TEXT_LINE = b"text "


@dataclass(frozen=True, slots=True)
class Export:
    """The metadata of an export file."""

    agent: str
    replica: str
    journal: str
    digest: str
    """Of the document: equal on all replicas that hold the same entries."""
    entries: int
    updates: int
    texts: int
    made_at: float
    """Unix seconds."""


def make_texts(rows: Sequence[bytes]) -> TextDocument:
    """The texts that these rows make.

    Raises:
        CrdtError: they make none.
    """
    texts = TextDocument(1)
    for row in rows:
        texts.take(texts.parse(row))
    return texts


def make_document(updates: Sequence[bytes]) -> Document:
    """The document that these updates make.

    Raises:
        CrdtError: they make none.
    """
    document = Document("export", 1)
    for update in updates:
        document.integrate(update)
    return document


Content = tuple[dict[str, Any], tuple[bytes, ...], tuple[bytes, ...]]


def read_live(folder: Path) -> Content:
    """First row, updates, and updates of texts, of a journal that a running replica goes on writing: all of one moment,
    verified.

    Raises:
        JournalError: damaged, or not there.
    """
    path = folder / FILE_NAME
    if not path.is_file():
        raise JournalUnreadable(f"there is no journal in {folder}")
    try:
        with closing(sqlite3.connect(path.resolve().as_uri() + "?mode=ro", uri=True)) as db:
            db.execute("BEGIN")
            _, rows = journal_store.read_rows(path, db, True)
    except (sqlite3.Error, UnicodeError, MemoryError) as error:
        raise journal_store.damaged(path, str(error)) from None
    return _content(json.loads(rows[0].data), rows)


def read_stopped(path: Path) -> Content:
    """The same of a journal file whose lock the caller holds: verified to the last row that was on the disk.

    Raises:
        JournalError: damaged, or not readable by this version.
    """
    identity, seq, rows = journal_store.read_file(path)
    journal_store.check_mark(path, identity["id"], seq)
    return _content(identity, rows)


def _content(identity: dict[str, Any], rows: Sequence[Row]) -> Content:
    found = (tuple(row.data for row in rows if row.kind == kind) for kind in (UPDATE, TEXT))
    return identity, next(found), next(found)


def write_export(file: Path, identity: dict[str, Any], updates: Sequence[bytes], texts: Sequence[bytes]) -> Export:
    """Make `file`, which must not be there: whole and on disk, or not at all.

    Raises:
        ConfigError: it is there, or cannot be written.
        JournalUnreadable: the updates make no document.
    """
    try:
        document = make_document(updates)
        make_texts(texts)
    except CrdtError as error:
        raise JournalUnreadable(f"the journal holds an update that is not valid: {error}") from None
    made = Export(
        agent=identity["agent"],
        replica=identity["replica"],
        journal=identity["id"],
        digest=document.digest.hex(),
        entries=document.entry_count,
        updates=len(updates),
        texts=len(texts),
        made_at=time.time(),
    )
    draft = file.with_name(file.name + ".new")
    try:
        if os.path.lexists(file):
            raise ConfigError(f"{file} is there already: name another file, nothing is overwritten")
        draft.unlink(missing_ok=True)
        draft.touch(0o600, exist_ok=False)  # payloads and memory are private; never follow a symlink
        with draft.open("wb") as out:
            out.writelines(_lines(made, updates, texts))
            out.flush()
            os.fsync(out.fileno())
        draft.rename(file)
        sync_folder(file.absolute().parent)
    except OSError as error:
        with suppress(OSError):  # where nothing can be written, nothing can be removed either
            draft.unlink()
        raise ConfigError(f"{file} cannot be written: {error.strerror}") from None
    return made


def _lines(made: Export, updates: Sequence[bytes], texts: Sequence[bytes]) -> Iterator[bytes]:
    facts = asdict(made)
    del facts["updates"], facts["texts"]
    digest = hashlib.blake2b(digest_size=16)
    written = [*map(base64.b64encode, updates), *(TEXT_LINE + base64.b64encode(text) for text in texts)]
    for line in (json.dumps({MAGIC: FORMAT, **facts}).encode(), *written):
        digest.update(line + b"\n")
        yield line + b"\n"
    yield json.dumps({"updates": len(updates), "texts": len(texts), "sum": digest.hexdigest()}).encode() + b"\n"


def read_export(file: Path) -> tuple[Export, tuple[bytes, ...], tuple[bytes, ...]]:
    """What `write_export` wrote, verified to the last byte.

    Raises:
        ConfigError: it cannot be read.
        ExportRefused: it is none, is damaged, or was made by a later version.
    """
    try:
        lines = file.read_bytes().splitlines(keepends=True)
    except OSError as error:
        raise ConfigError(f"{file} cannot be read: {error.strerror}") from None
    try:
        header = json.loads(lines[0])
        version = header.pop(MAGIC)
    except (ValueError, KeyError, IndexError, AttributeError, TypeError):
        raise ExportRefused(f"{file} was not made by `actonce journal export` or `backup`") from None
    if version != FORMAT:
        raise ExportRefused(
            f"{file} was made by another version of Actonce (export format {version}, this one reads {FORMAT}): "
            "import it with that version"
        )
    try:
        footer = json.loads(lines[-1])
        whole = footer["sum"] == hashlib.blake2b(b"".join(lines[:-1]), digest_size=16).hexdigest()
        body = [line[:-1] for line in lines[1:-1]]
        updates = tuple(base64.b64decode(line, validate=True) for line in body if not line.startswith(TEXT_LINE))
        texts = tuple(_read_text(line) for line in body if line.startswith(TEXT_LINE))
        made = Export(**header, updates=footer["updates"], texts=footer["texts"])
        document = make_document(updates)
        make_texts(texts)
    except (ValueError, KeyError, TypeError, binascii.Error, CrdtError):
        whole = False
    if not whole or (document.digest.hex(), len(updates), len(texts)) != (made.digest, made.updates, made.texts):
        raise ExportRefused(f"{file} is damaged or was cut off: make another export, or use an older one")
    return made, updates, texts


def _read_text(line: bytes) -> bytes:
    return base64.b64decode(line.removeprefix(TEXT_LINE), validate=True)


def renewed(updates: Sequence[bytes]) -> tuple[bytes, ...]:
    """The same entries in the same logs, as if one process had written each log, so that no old client id is kept.

    Memory tombstones are dropped too: they are needed only for replicas that return with an old copy.
    """
    entries = list(make_document(updates).entries())
    state = State()
    for entry in entries:
        with suppress(EntryInvalid):  # one that nobody can read is kept
            state.add(entry.id, decode(entry.data))
    empty = {key for key, cells in state.cells.items() if not any(cell.value for cell in cells.live)}
    logs: dict[str, list[bytes]] = {}
    for entry in entries:
        record = state.get(entry.id)
        if not isinstance(record, Cell) or record.key not in empty:
            logs.setdefault(entry.log, []).append(entry.data)
    ids = {log: secrets.randbits(53) or 1 for log in logs}
    return tuple(Document(log, ids[log]).append(entries).update for log, entries in logs.items())


def renewed_texts(rows: Sequence[bytes]) -> tuple[bytes, ...]:
    """The same texts without their history, as if one process had just written them.

    The client id is derived from the content, so that no text is duplicated when several renewed replicas meet.
    """
    old = make_texts(rows)
    texts = [(name, text) for name in old.names if (text := old.read(name).text)]
    digest = hashlib.blake2b(json.dumps(texts).encode(), digest_size=6).digest()
    new = TextDocument(int.from_bytes(digest) or 1)
    for name, text in texts:
        new.edit(name, "", 0, (text,))
    return () if new.is_empty else (new.diff({}),)


def import_journal(folder: Path, file: Path, *, agent: str, replica: str, renew: bool = False) -> Export:
    """Make the journal in `folder`, whose lock the caller holds, from a file. All or nothing. `renew`: see `renewed`,
    `renewed_texts`.

    Raises:
        ConfigError, ExportRefused: see `read_export`; or the file is another agent's.
        JournalUnreadable: a journal is there, or was; or none can be made.
        JournalFailed: it is made, and could not be put in its place: the next start does that.
    """
    made, updates, texts = read_export(file)
    if renew:
        updates = renewed(updates)
        texts = renewed_texts(texts)
        document = make_document(updates)
        made = replace(made, digest=document.digest.hex(), entries=document.entry_count)
    if made.agent != agent:
        raise ExportRefused(f"{file} holds the journal of agent {made.agent!r}, not of {agent!r}")
    try:
        if os.path.lexists(folder / FILE_NAME) or read_mark(folder) is not None:
            raise JournalUnreadable(f"there is a journal in {folder}: move it aside, nothing is overwritten")
        rows = [Row("opened", b"%d" % int(time.time() * 1000)), *(Row(UPDATE, update) for update in updates)]
        rows += [Row(TEXT, text) for text in texts]
        after = {"imported": made.journal, "made_at": made.made_at, "new": True}
        journal = secrets.token_hex(16)
        quarantine.write_draft(folder, agent=agent, replica=replica, journal=journal, rows=rows, after=after)
        quarantine.install(folder)
    except (sqlite3.Error, OSError) as error:
        raise _failed(folder, error) from None
    return made


def _failed(folder: Path, error: Exception) -> JournalError:
    if any(os.path.lexists(folder / name) for name in (quarantine.REPLACING, FILE_NAME)):  # no way back
        return JournalFailed(f"the import into {folder} was interrupted: {error}; the next start finishes it")
    with suppress(OSError):
        (folder / quarantine.DRAFT).unlink()
    return JournalUnreadable(f"no journal can be made in {folder}: {error}")
