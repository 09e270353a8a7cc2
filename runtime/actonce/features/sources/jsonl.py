"""A polled source that follows a JSON Lines file. It is a sync function, run in a worker thread.

The cursor is the offset after the last line read, plus a digest of the file's first bytes. A file with a different
beginning is a new file: the old one was rotated or truncated. Its remainder is then searched for among its siblings
(`orders.jsonl.1`, `orders.jsonl-20261121`, ...: the same name plus a number or a time), which are read from there to
the newest before the file itself. A shorter file with the same beginning is a stale view, as network file systems can
show, and the source waits for it to catch up.

All replicas must see the same file; if only some do, use `placement` to choose which of them poll.

Lost with a logged warning: lines that are not JSON or are too large, and lines not read before their file was deleted
or compressed. Lost silently: lines appended to a rotated file after its successor was read.
"""

from __future__ import annotations

import json
import logging
import os
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from hashlib import blake2b
from pathlib import Path
from typing import Any, BinaryIO

from actonce.core.errors import PollInvalid
from actonce.core.settings import KEY_BYTES_MAX, PAYLOAD_BYTES_MAX
from actonce.features.sources.listeners import SourceContext
from actonce.model.sources import Item, Polled
from actonce_crdt import Json, ValueInvalid, pack_value

log = logging.getLogger("actonce.sources")

CHUNK_BYTES = 1 << 20
"""Read at once, unless a single line is longer."""
LINE_BYTES_MAX = 2 * PAYLOAD_BYTES_MAX
"""A longer line is skipped without being parsed."""
LINES_MAX = 500
"""Read in one call; more follow at once."""
HEAD_BYTES = 4096
"""How many leading bytes identify a file."""
ROTATED = re.compile(r"[-._]\d[-._:+TZ\d]*")
"""What rotation puts behind a name: `.1`, `-20261121`, `.2026-11-21T10:00:00Z`."""


def follow_jsonl(path: str | os.PathLike[str], id_field: str | None = None) -> Callable[[Any, Any], Polled]:
    """Return a poll function that turns each line of `path` into the payload of one task.

    Args:
        id_field: the field holding a line's key, a string or an integer. Without it the key derives from the
            line's offset and content, so the same line at the same offset in two rotated files is one task.
    """
    file = Path(path)

    def follow(ctx: Any, cursor: Any) -> Polled:
        limit = ctx.payload_bytes_max if isinstance(ctx, SourceContext) else PAYLOAD_BYTES_MAX
        return read_on(file, id_field, cursor, limit)

    return follow


def read_on(path: Path, id_field: str | None, cursor: Any, bytes_max: int = PAYLOAD_BYTES_MAX) -> Polled:
    """What follows the cursor.

    Raises:
        OSError: it cannot be read; a file that is not there yet has no lines.
        PollInvalid: it is shorter than what was read of it.
    """
    with ExitStack() as opened:  # a name may come to mean another file at any moment, an open file does not
        files, offset, is_another = _find(path, cursor, opened)
        while files:
            file = files.pop()
            lines, end, more, head = _lines(file, offset)
            if end > offset:
                if is_another:  # not said before: an emptied file may stay empty all night
                    log.warning("%s is another file than before: what was not read of the old one is lost", path)
                items = [item for at, line in lines if (item := _item(path, id_field, at, line, bytes_max)) is not None]
                return Polled(items, {"offset": end, "head": head}, more or bool(files))
            offset = 0
    return Polled([], cursor)


def _find(path: Path, cursor: Any, opened: ExitStack) -> tuple[list[BinaryIO], int, bool]:
    """Locate the cursor: the files from the newest back to the one containing it, the offset there, and False.

    If no file contains it, return the newest file, 0 and True.

    Raises:
        PollInvalid: a file was read up to the cursor but is shorter on this host.
    """
    newest = _open(path, opened)
    if not isinstance(cursor, dict):
        return newest, 0, False
    offset = int(cursor["offset"])
    head = cursor["head"]
    files = newest
    if _is_in(files, offset, head):
        return files, offset, False
    for name in _siblings(path):  # looked for only now: what the path meant before has its new name
        files = [*files, *_open(name, opened)]
        if _is_in(files, offset, head):
            return files, offset, False
    for file in files:  # not earlier: a new file may begin as the one before it, which has another name now
        if _head(_beginning(file, offset)) == head:  # from its beginning, lines would run again that are forgotten
            size = os.fstat(file.fileno()).st_size
            raise PollInvalid(
                f"{file.name} has {size:,} bytes here, and {offset:,} were read: this host sees an old state of it, "
                "or its end was cut off; it is read on once it is longer"
            )
    return newest, 0, True


def _open(path: Path, opened: ExitStack) -> list[BinaryIO]:
    """The file, if it is there."""
    with suppress(FileNotFoundError):
        return [opened.enter_context(path.open("rb"))]
    return []


def _is_in(files: list[BinaryIO], offset: int, head: str) -> bool:
    """Whether the last of these was read as far as `offset`."""
    return (
        bool(files) and os.fstat(files[-1].fileno()).st_size >= offset and _head(_beginning(files[-1], offset)) == head
    )


def _siblings(path: Path) -> list[Path]:
    """Rotated files, newest first."""
    aged: list[tuple[float, str]] = []
    with suppress(OSError):
        for entry in os.scandir(path.parent):
            with suppress(FileNotFoundError):  # renamed or removed by now
                rotated = entry.name.startswith(path.name) and ROTATED.fullmatch(entry.name, len(path.name))
                if rotated and entry.is_file():
                    aged += [(-entry.stat().st_mtime, entry.name)]
    return [path.parent / name for _, name in sorted(aged)]


def _beginning(file: BinaryIO, offset: int) -> bytes:
    """What tells a file from others that was read as far as `offset`."""
    file.seek(0)
    return file.read(min(offset, HEAD_BYTES))


def _head(beginning: bytes) -> str:
    return blake2b(beginning, digest_size=12).hexdigest()


def _lines(file: BinaryIO, offset: int) -> tuple[list[tuple[int, bytes]], int, bool, str]:
    """Whole lines from `offset` with their offsets, where the last of them ends, whether more follow, and the digest of
    the beginning. That is of what was read here: a moment later the file may be truncated.
    """
    beginning = _beginning(file, offset)
    file.seek(offset)
    chunk = file.read(CHUNK_BYTES)
    is_cut = len(chunk) == CHUNK_BYTES
    if is_cut and b"\n" not in chunk:
        chunk += file.readline(LINE_BYTES_MAX - CHUNK_BYTES)
    if b"\n" in chunk:
        found = list(_split(chunk, offset))
        taken = found[:LINES_MAX]
        end = taken[-1][0] + len(taken[-1][1])
        more = len(found) > LINES_MAX or is_cut
    else:
        taken = []
        (end, more) = _skip(file, offset, len(chunk))
    return taken, end, more, _head((beginning + chunk)[: min(end, HEAD_BYTES)])


def _split(chunk: bytes, offset: int) -> Iterator[tuple[int, bytes]]:
    for line in chunk.split(b"\n")[:-1]:
        yield offset, line + b"\n"
        offset += len(line) + 1


def _skip(file: BinaryIO, offset: int, size: int) -> tuple[int, bool]:
    """A line that has no end yet is waited for, one that is too long left out."""
    end = offset + size
    while size == LINE_BYTES_MAX and (chunk := file.read(CHUNK_BYTES)):
        place = chunk.find(b"\n")
        if place >= 0:
            why = f"has more than {LINE_BYTES_MAX} bytes"
            log.warning("%s: the line at byte %d %s, and is left out", file.name, offset, why)
            return end + place + 1, True
        end += len(chunk)
    return offset, False


def _item(path: Path, id_field: str | None, offset: int, line: bytes, bytes_max: int) -> Item | None:
    if not line.strip():
        return None
    try:
        payload: Json = json.loads(line)
        size = len(pack_value(payload))
        why = ""
    except (ValueError, RecursionError):
        why = "is no JSON"
    except ValueInvalid as error:
        why = f"cannot be stored ({error})"
    else:
        key = _key(payload, id_field, offset, line)
        if size <= bytes_max and key is not None:
            return Item(key, payload)
        why = f"has no {id_field!r} that is text or a whole number" if key is None else f"has {size:,} bytes"
    log.warning("%s: the line at byte %d %s, and is left out", path, offset, why)
    return None


def _key(payload: Json, id_field: str | None, offset: int, line: bytes) -> str | None:
    if id_field is None:
        return blake2b(b"%d\n%b" % (offset, line), digest_size=16).hexdigest()
    value = payload.get(id_field) if isinstance(payload, dict) else None
    if not isinstance(value, str | int) or isinstance(value, bool) or value == "":
        return None
    key = str(value)
    data = str(value).encode()
    return key if key.isprintable() and len(data) <= KEY_BYTES_MAX else blake2b(data, digest_size=24).hexdigest()
