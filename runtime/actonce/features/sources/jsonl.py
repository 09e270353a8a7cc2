"""A polled source that follows a JSON Lines file. It is a sync function, run in a worker thread.

The cursor is the offset after the last line read, plus digests of the file's first bytes and of those before the
offset. If they no longer match, one of these has happened, and they are tried in this order:

1. The file was rotated. Its remainder is among its siblings (`orders.jsonl.1`, `orders.jsonl-20261121`, ...: the same
   name plus a number or a time), which are read from there to the newest before the file itself.
2. It was edited, and still has lines that were read last (`jsonl_edits`). While the ids of all its lines are
   remembered, it is read again whole. Otherwise that would run old lines twice, so reading continues after those lines.
3. It is shorter, with the same beginning: a stale view, as network file systems can show. The source waits for it.
4. It is a new file.

All replicas must see the same file; if only some do, use `placement` to choose which of them poll.

A line that is not JSON, is too large or lacks its id goes to the dead letters. A file in UTF-16 stops the source with
its cursor unchanged, since all its lines would go there.

Lost with a logged warning: lines not read before their file was deleted or compressed, and edits above the point where
reading continues. Lost silently: lines appended to a rotated file after its successor was read.
"""

from __future__ import annotations

import codecs
import json
import logging
import os
import re
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from enum import Enum
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any, BinaryIO

from actonce.core.errors import PollInvalid
from actonce.core.files import anchored
from actonce.core.settings import KEY_BYTES_MAX, PAYLOAD_BYTES_MAX
from actonce.core.text_files import NotText, decode, split_lines, strip_padding
from actonce.core.values.refused_payloads import ITEM_BYTES_MAX
from actonce.features.sources.jsonl_edits import extend_recent, find_landmark
from actonce.features.sources.listeners import RetentionWindow, SourceContext, add_dead_letter, retention_window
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
"""How many leading bytes identify a file, and how many bytes before the offset identify the place in it."""
ROTATED = re.compile(r"[-._]\d[-._:+TZ\d]*")
"""What rotation puts behind a name: `.1`, `-20261121`, `.2026-11-21T10:00:00Z`."""
TIMELESS = RetentionWindow(oldest_s=0.0, now_s=0.0)
"""For a reader outside a replica, where nothing is forgotten."""


class _Change(Enum):
    """What became of the file since the cursor was stored. The value is the warning."""

    REPLACED = "is another file than before: what was not read of the old one is lost"
    REREAD = "was edited: it is read again, and lines with a new id run"
    RELOCATED = "was edited: reading continues after the last line that was read, so changes above it do not run"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Start:
    """Where reading continues in a file."""

    since_s: float
    """The unix time at which its first line was read."""
    offset: int = 0
    recent: list[str] = field(default_factory=list)
    change: _Change | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Lines:
    """The result of one read."""

    lines: list[bytes]
    end: int
    more: bool
    head: bytes
    tail: bytes
    """The first bytes of the file and those before `end`, as read here: a moment later it may be truncated."""
    too_long: bytes = b""
    """The beginning of a line that was skipped for its length."""


class _BadLine(Exception):
    """A line cannot become a task. The message completes "the line ..."."""


def _warn(*, key: str, item: str, reason: str) -> None:
    """Outside a replica there are no dead letters."""
    log.warning("%s", reason)


def follow_jsonl(path: str | os.PathLike[str], id_field: str | None = None) -> Callable[[Any, Any], Polled]:
    """Return a poll function that turns each line of `path` into the payload of one task.

    A line goes to the dead-letter list if it is not JSON, exceeds 32 MiB or lacks the `id_field`.

    You may truncate the file, or rotate it to a name such as `orders.jsonl.1`. If you rotate it straight into a `.gz`
    file, the poll skips the lines that it had not read yet, and logs a warning. If a replica's copy of the file lags
    behind what the poll has read, the poll waits, and `actonce status` names the file. If you edit lines that the poll
    has read, it continues after the last of them. With `id_field` it also runs the edited lines that have new ids, if
    it first read the file within the kind's `retention`.

    Args:
        id_field: the field holding a line's key, a string or an integer. Without it the key derives from the
            line's offset and content, so the same line at the same offset in two rotated files is one task.
    """
    file = Path(path)

    def follow(ctx: Any, cursor: Any) -> Polled:
        if isinstance(ctx, SourceContext):
            refuse = partial(add_dead_letter, ctx)
            window = retention_window(ctx)
            return read_on(anchored(file), id_field, cursor, ctx.payload_bytes_max, window, refuse=refuse)
        return read_on(anchored(file), id_field, cursor)

    return follow


def read_on(
    path: Path,
    id_field: str | None,
    cursor: Any,
    bytes_max: int = PAYLOAD_BYTES_MAX,
    window: RetentionWindow = TIMELESS,
    *,
    refuse: Callable[..., None] = _warn,
) -> Polled:
    """What follows the cursor. `refuse` gets the key, text and reason of each bad line.

    Raises:
        OSError: it cannot be read; a file that is not there yet has no lines.
        PollInvalid: it is shorter than what was read of it, or is in UTF-16 or UTF-32.
    """
    with ExitStack() as opened:  # a name may come to mean another file at any moment, an open file does not
        files, start = _find(path, cursor, opened, has_ids=id_field is not None, window=window)
        while files:
            file = files.pop()
            read = _read_lines(file, start.offset, is_closed=any(map(_size, files)))
            if file.name == str(path) or start.offset < _size(file):  # a rotated file matters only until it is read
                _refuse_wide_text(file)  # not before the read: the file may have been empty then
            if read.end > start.offset or start.change is _Change.RELOCATED:
                if start.change is not None:  # not said before: an emptied file may stay empty all night
                    log.warning("%s %s", path, start.change.value)
                moved = {
                    "offset": read.end,
                    "head": _digest(read.head),
                    "tail": _digest(read.tail),
                    "recent": extend_recent(start.recent, read.lines),
                    "since": start.since_s,
                }
                items = _items(path, id_field, start.offset, read, bytes_max, refuse)
                return Polled(items, moved, read.more or bool(files))
            start = _Start(since_s=window.now_s)
    return Polled([], cursor)


def _find(
    path: Path, cursor: Any, opened: ExitStack, *, has_ids: bool, window: RetentionWindow
) -> tuple[list[BinaryIO], _Start]:
    """Locate the cursor: the files from the newest back to the one containing it, and the place in that one.

    A stored cursor may have only "offset" and "head".

    Raises:
        PollInvalid: a file was read up to the cursor but is shorter on this host.
    """
    newest = _open(path, opened)
    if not isinstance(cursor, dict):
        return newest, _Start(since_s=window.now_s)
    offset = int(cursor["offset"])
    start = _Start(since_s=cursor.get("since", 0.0), offset=offset, recent=cursor.get("recent", []))
    files = newest
    if _is_in(files, cursor):
        return files, start
    for name in _siblings(path):  # looked for only now: what the path meant before has its new name
        files = [*files, *_open(name, opened)]
        if _is_in(files, cursor):
            return files, start
    may_reread = has_ids and start.since_s >= window.oldest_s
    if newest and (edited := _find_in_edited(newest[0], cursor, start, may_reread=may_reread)) is not None:
        return newest, edited
    for file in files:  # not earlier: a new file may begin as the one before it, which has another name now
        if _size(file) < offset and _has_head(file, cursor):  # from its beginning, forgotten lines would run again
            raise PollInvalid(
                f"{file.name} has {_size(file):,} bytes here, and {offset:,} were read: this host sees an old state of "
                "it, or its end was cut off; it is read on once it is longer"
            )
    return newest, _Start(since_s=window.now_s, change=_Change.REPLACED)


def _find_in_edited(file: BinaryIO, cursor: dict[str, Any], old: _Start, *, may_reread: bool) -> _Start | None:
    """None unless this is the file of the cursor after an edit."""
    landmark = find_landmark(file, old.recent, old.offset)
    has_head = _has_head(file, cursor)
    if landmark is None or not (has_head or landmark.is_convincing):
        return None
    if may_reread:
        return _Start(since_s=old.since_s, change=_Change.REREAD)
    if has_head and not landmark.is_last and _size(file) < old.offset:
        return None  # it may be a stale view
    return _Start(since_s=old.since_s, offset=landmark.offset, recent=landmark.recent, change=_Change.RELOCATED)


def _open(path: Path, opened: ExitStack) -> list[BinaryIO]:
    """The file, if it is there."""
    with suppress(FileNotFoundError):
        return [opened.enter_context(path.open("rb"))]
    return []


def _is_in(files: list[BinaryIO], cursor: dict[str, Any]) -> bool:
    """Whether the last of these was read as far as the cursor."""
    offset = int(cursor["offset"])
    if not files or _size(files[-1]) < offset or not _has_head(files[-1], cursor):
        return False
    return "tail" not in cursor or _digest(_tail(files[-1], offset)) == cursor["tail"]


def _has_head(file: BinaryIO, cursor: dict[str, Any]) -> bool:
    return bool(_digest(_head(file, int(cursor["offset"]))) == cursor["head"])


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


def _size(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_size


def _head(file: BinaryIO, offset: int) -> bytes:
    """What tells a file from others that was read as far as `offset`."""
    file.seek(0)
    return file.read(min(offset, HEAD_BYTES))


def _tail(file: BinaryIO, offset: int) -> bytes:
    file.seek(max(0, offset - HEAD_BYTES))
    return file.read(min(offset, HEAD_BYTES))


def _digest(data: bytes) -> str:
    return blake2b(data, digest_size=12).hexdigest()


def _refuse_wide_text(file: BinaryIO) -> None:
    """Raise `PollInvalid` if the file begins with the mark of UTF-16, or with zero bytes between its characters."""
    first = _head(file, HEAD_BYTES).lstrip(b"\0")[:4]  # a file that was truncated under its writer begins with zeros
    if first.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"\0" in first:
        raise PollInvalid(f"{file.name} is not UTF-8 text: save it as UTF-8")


def _read_lines(file: BinaryIO, offset: int, *, is_closed: bool) -> _Lines:
    """The whole lines from `offset`. A line that has no end yet is waited for, and one that is too long is left out.

    Args:
        is_closed: the writer has gone on to a newer file, so the last line will not grow.
    """
    head = _head(file, offset)
    tail = _tail(file, offset)
    file.seek(offset)
    begun = bytearray()
    begun_bytes = 0
    while True:
        chunk = file.read(CHUNK_BYTES)
        lines, rest = split_lines(chunk)
        is_cut = len(chunk) == CHUNK_BYTES
        if lines or not is_cut:
            break
        begun_bytes += len(chunk)
        if begun_bytes <= LINE_BYTES_MAX:
            begun += chunk
    if not lines and begun_bytes <= LINE_BYTES_MAX:
        last = bytes(begun) + rest
        if last and (is_closed or _is_whole(last)):
            lines = [rest]
            rest = b""
    if lines and begun_bytes + len(lines[0]) > LINE_BYTES_MAX:
        end = offset + begun_bytes + len(lines[0])
        return _Lines(
            lines=[],
            end=end,
            more=True,
            head=_head(file, end),
            tail=_tail(file, end),
            too_long=bytes(begun[:ITEM_BYTES_MAX]) or lines[0],
        )
    if lines:
        lines[0] = bytes(begun) + lines[0]
    data = b"".join(lines[:LINES_MAX])
    return _Lines(
        lines=lines[:LINES_MAX],
        end=offset + len(data),
        more=len(lines) > LINES_MAX or is_cut or bool(rest),
        head=(head + data[:HEAD_BYTES])[:HEAD_BYTES],
        tail=(tail + data[-HEAD_BYTES:])[-HEAD_BYTES:],
    )


def _text(line: bytes) -> str:
    """Raises `NotText`. Zeros around a line are no sign of another encoding: a truncation or a crash leaves them."""
    return strip_padding(decode(line.strip(b"\0\r\n")))


def _is_whole(line: bytes) -> bool:
    """Whether a line without a line end is complete JSON. A bare number may yet get more digits."""
    try:
        text = _text(line)
        if not text.endswith(("}", "]", '"', "true", "false", "null")):
            return False
        json.loads(text)
    except ValueError, RecursionError:
        return False
    return True


def _items(
    path: Path, id_field: str | None, offset: int, read: _Lines, bytes_max: int, refuse: Callable[..., None]
) -> list[Item]:
    def leave_out(offset: int, line: bytes, why: str) -> None:
        text = line[:ITEM_BYTES_MAX].decode(errors="backslashreplace").strip()
        reason = f"{path}: the line at byte {offset} {why}, and is left out"
        refuse(key=_position_key(offset, line), item=text, reason=reason)

    if read.too_long:
        leave_out(offset, read.too_long, f"has more than {LINE_BYTES_MAX} bytes")
    usual_end = b"\r\n" if b"\r\n" in read.head else b"\n"
    items = []
    for line in read.lines:
        # A key must not depend on whether the line end had been written yet.
        ended = line if line.endswith(b"\n") else line.removesuffix(b"\r") + usual_end
        try:
            if (item := _item(id_field, offset, ended, bytes_max)) is not None:
                items.append(item)
        except _BadLine as why:
            leave_out(offset, ended, str(why))
        offset += len(line)
    return items


def _item(id_field: str | None, offset: int, line: bytes, bytes_max: int) -> Item | None:
    try:
        text = _text(line)
        if not text:
            return None
        payload: Json = json.loads(text)
        size = len(pack_value(payload))
        why = ""
    except NotText as error:
        why = str(error)
    except (ValueError, RecursionError) as error:
        why = f"is no JSON ({error})"
    except ValueInvalid as error:
        why = f"cannot be stored ({error})"
    else:
        key = _key(payload, id_field, offset, line)
        if size <= bytes_max and key is not None:
            return Item(key, payload)
        why = f"has no {id_field!r} that is text or a whole number" if key is None else f"has {size:,} bytes"
    raise _BadLine(why)


def _position_key(offset: int, line: bytes) -> str:
    return blake2b(b"%d\n%b" % (offset, line), digest_size=16).hexdigest()


def _key(payload: Json, id_field: str | None, offset: int, line: bytes) -> str | None:
    if id_field is None:
        return _position_key(offset, line)
    value = payload.get(id_field) if isinstance(payload, dict) else None
    if not isinstance(value, str | int) or isinstance(value, bool) or value == "":
        return None
    key = str(value)
    data = key.encode(errors="surrogatepass")
    # Not `key_text`: stored tasks have these keys, and an id with another key would run again.
    return key if key.isprintable() and len(data) <= KEY_BYTES_MAX else blake2b(data, digest_size=24).hexdigest()
