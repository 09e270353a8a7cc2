"""Cuts a payload with a client's history into blobs that the next turns of its chat name again. Pure.

The packed messages lie on a grid, and are covered by the largest chunks that fit its lines. So a turn names a few
chunks of each size, however long the chat is, and adds one only when its new messages complete it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from hashlib import sha256
from itertools import accumulate, pairwise
from typing import Any, NamedTuple
from zlib import crc32

from actonce.mesh.blobs.pieces import CutValue
from actonce_crdt import BlobRef
from actonce_crdt.blobs import Slice
from actonce_crdt.packing import pack_extended

CHUNK_BYTES = (1 << 20, 64 << 10, 4 << 10)
"""Largest first. Each divides the one before."""
ANCHOR_BYTES = 32 << 10
"""The grid starts at one of the messages that begin this close to the first."""
FILE_BYTES_MIN = 16 << 10
FILES_MAX = 64
"""Every turn names each file that has a blob of its own, so small files and later ones are cut like text."""


class _Part(NamedTuple):
    """Consecutive bytes of a payload, and the data of the files in them, in order."""

    data: bytes
    files: list[bytes]


def cut_payload(packed: bytes, messages: Sequence[dict[str, Any]], *, salt: bytes) -> CutValue:
    """What lies before the messages and behind the last full chunk makes one blob, which is this turn's own.

    Args:
        packed: a payload that ends with these messages.
        salt: begins every blob, so that payloads with different salts share none.
    """
    items = list(map(pack_extended, messages))
    files = _files(messages)
    sizes = list(map(len, items))
    head = packed[: len(packed) - sum(sizes)]
    for number, of_message in files.items():
        sizes[number] -= sum(map(len, of_message))
    offsets = [0, *accumulate(sizes)]
    lines = _grid_lines(offsets[-1], offsets[_anchor(messages, items, offsets)])
    borders = sorted({0, *(bisect_left(offsets, line) for line in lines)})

    def part(start: int, end: int) -> _Part:
        inside = [file for number, of_message in files.items() if start <= number < end for file in of_message]
        return _Part(b"".join(items[start:end]), inside)

    blobs = _Blobs(salt)
    shared = [piece for start, end in pairwise(borders) for piece in blobs.add(part(start, end))[0]]
    before, after = blobs.add(_Part(head, files.get(len(items) - 1, [])), part(borders[-1], len(items)))
    return CutValue(BlobRef.of(packed)._replace(pieces=(*before, *shared, *after)), blobs.by_digest)


def _files(messages: Sequence[dict[str, Any]]) -> dict[int, list[bytes]]:
    """The data of the files, by the number of their message. The payload's `files` hold the same characters."""
    fields = [
        (number, value.rpartition(",")[2])
        for number, message in enumerate(messages)
        if isinstance(message["content"], list)
        for part in message["content"]
        if part["type"] != "text"
        for name, value in part[part["type"]].items()
        if name != "filename"
    ]
    files: dict[int, list[bytes]] = {}
    for number, data in [field for field in fields if len(field[1]) >= FILE_BYTES_MIN][:FILES_MAX]:
        files.setdefault(number, []).append(data.encode(errors="surrogatepass"))
    return files


def _anchor(messages: Sequence[dict[str, Any]], items: Sequence[bytes], offsets: Sequence[int]) -> int:
    """Chosen by content, so that the grid mostly stays when a client drops old messages or renews its system prompt."""
    first = next(number for number, message in enumerate(messages) if message["role"] != "system")
    end = bisect_left(offsets, offsets[first] + ANCHOR_BYTES, hi=len(items))
    return min(range(first, end), key=lambda number: crc32(items[number]))


def _grid_lines(size: int, anchor: int) -> Iterator[int]:
    """The borders of the largest chunks that fit, before they are moved on to the end of a message."""
    line = anchor
    yield line
    while fitting := [length for length in CHUNK_BYTES if (line - anchor) % length == 0 and line + length <= size]:
        line += fitting[0]
        yield line


class _Blobs:
    """Collects the blobs of one value."""

    def __init__(self, salt: bytes) -> None:
        self._salt = salt
        self.by_digest: dict[bytes, bytes] = {}

    def add(self, *parts: _Part) -> list[list[Slice]]:
        """Each file becomes a blob, and all that is around them one more. Returns the slices of each part."""
        around = iter(self._keep([text for part in parts for text in _around_files(part)]))
        made = []
        for part in parts:
            slices = [next(around)]
            for file in part.files:
                slices += [*self._keep([file]), next(around)]
            made.append(slices)
        return made

    def _keep(self, texts: Sequence[bytes]) -> list[Slice]:
        blob = b"".join([self._salt, *texts])
        digest = sha256(blob).digest()
        self.by_digest[digest] = blob
        return [Slice(digest, *span) for span in pairwise(accumulate(map(len, texts), initial=len(self._salt)))]


def _around_files(part: _Part) -> Iterator[bytes]:
    start = 0
    for file in part.files:
        end = part.data.index(file, start)
        yield part.data[start:end]
        start = end + len(file)
    yield part.data[start:]
