"""`journal import --renew`: the same state without the data that otherwise only grows."""

from __future__ import annotations

import hashlib
import json
import secrets  # noqa: TID251 - a new log needs an id that no other has
from collections.abc import Iterable, Iterator, Sequence

from actonce.core.archive import LIVE
from actonce.storage.archive_rows import Contents, is_task_key, make_row, subject
from actonce.storage.recovery import make_document, make_texts, readable_records
from actonce_crdt import Document, MemoryWrite, TextDocument


def renewed(updates: Sequence[bytes]) -> tuple[bytes, ...]:
    """The same entries in the same logs, as if one process had written each log, so that no old client id is kept.

    The tombstones of memory among them stay, since they may hide archived values.
    """
    logs: dict[str, list[bytes]] = {}
    for entry in make_document(updates).entries():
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


def renewed_rows(rows: Iterable[tuple[str, Contents]], document: Document) -> Iterator[tuple[str, Contents]]:
    """The archive rows without the tombstones of memory keys, except those that hide an entry of the document."""
    in_document = {record.key for record in readable_records(document)}
    for key, contents in rows:
        only_writes = not is_task_key(key) and all(
            isinstance(record, MemoryWrite) for record in contents.entries.values()
        )
        if not only_writes or subject(key) in in_document or make_row(key, contents).state == LIVE:
            yield key, contents
