"""The stored form of a run's pending writes, and of a keep. Pure.

The engine reads both as it writes an outcome, when it cannot wait for a blob. So a long note is split into several
entries instead, of which only the last has a subject. A large *value* in a note is a blob as usual, and a `Note.HELD`
keeps that blob from being deleted.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b
from operator import attrgetter
from typing import NamedTuple

import msgspec

from actonce.features.memory.kept.earlier import Earlier
from actonce.features.replay.recorded import moment_of
from actonce.features.steps.blocks import PackedWrite, pack_write
from actonce.model.writes import Revision, Write
from actonce_crdt import Note, Step, Version, note_fields, read_note

KEEPS_VERSION = 8
"""Below this mesh version nothing is kept, since a replica of the last release would count a kept write again."""
PART_BYTES = 128 * 1024
UNKNOWN_VERSION = -1
"""The number of a text's version in a stored edit. Numbers mean something only in the process that has read them."""

_UNFINISHED = ""
"""The subject of all entries of a note but its last."""


class Pending(msgspec.Struct, array_like=True):
    """The content of a `Note.WRITES`, whose subject is the id of the side effect that follows it.

    A loop may write and post a thousand times, so a note lists only how the writes differ from those of an earlier one.
    """

    generation: int
    """How many keeps the run knows of. Their writes are not listed."""
    base: bytes
    """The `digest` of the earlier note, or empty."""
    shared: int
    """How many of its writes come first here too."""
    added: list[PackedWrite]


class Kept(msgspec.Struct, array_like=True):
    """The content of a `Note.KEPT`."""

    action: str
    """The id of the side effect that the writes have preceded."""
    writes: list[PackedWrite]
    earlier: Earlier


class Noted(NamedTuple):
    """All writes that were pending before one side effect."""

    action: str
    generation: int
    epoch: float
    """That of the run which has noted them."""
    digest: bytes
    writes: list[PackedWrite]


def portable(write: Write) -> PackedWrite:
    """Pack a write so that any replica can commit it. An edit that only appends does without the rest of its text."""
    if isinstance(write, Revision):
        base = write.base.text
        if write.text.startswith(base):
            write = appending(write.name, write.text[len(base) :])
        else:
            write = Revision(write.name, Version(base, UNKNOWN_VERSION), (), write.text, is_whole=True)
    return pack_write(write)


def appending(name: str, text: str) -> Revision:
    """Return the edit that appends to a text, whatever that holds."""
    return Revision(name, Version("", UNKNOWN_VERSION), ((0, 0), text), text, is_whole=True)


def digest(packed: bytes) -> bytes:
    """Name a note by its content."""
    return blake2b(packed, digest_size=12).digest()


def split(subject: str, packed: bytes) -> list[tuple[str, bytes]]:
    """Return the subject and the content of each entry of a note."""
    *leading, last = (packed[start : start + PART_BYTES] for start in range(0, len(packed), PART_BYTES))
    return [*((_UNFINISHED, part) for part in leading), (subject, last)]


def joined(steps: Iterable[Step], note: Note) -> Iterator[tuple[Step, bytes]]:
    """Yield the last entry and the whole content of each note of this kind, oldest first."""
    suffix, _ = note_fields(note, "", "")
    entries = sorted((step for step in steps if step.name.endswith(suffix)), key=attrgetter("number"))
    leading: dict[str, list[bytes]] = defaultdict(list)
    whole = []
    for entry in entries:  # an author numbers its notes in the order in which it writes them
        leading[entry.author].append(entry.result)
        if read_note(entry)[1] != _UNFINISHED:
            whole.append((entry, b"".join(leading.pop(entry.author))))
    return iter(sorted(whole, key=lambda pair: moment_of(pair[0])))


def noted_writes(steps: Sequence[Step]) -> list[Noted]:
    """Read a task's notes of pending writes, oldest first."""
    by_digest: dict[bytes, list[PackedWrite]] = {b"": []}
    found = []
    for entry, packed in joined(steps, Note.WRITES):
        pending = msgspec.msgpack.decode(packed, type=Pending)
        if pending.base in by_digest:  # else its base is on the other side of a partition
            writes = by_digest[digest(packed)] = by_digest[pending.base][: pending.shared] + pending.added
            epoch, _ = moment_of(entry)
            found.append(Noted(read_note(entry)[1], pending.generation, epoch, digest(packed), writes))
    return found
