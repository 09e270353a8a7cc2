"""Cuts a payload with files or a client's history into blobs that the next turns of its chat name again. Pure.

The packed messages lie on a grid, and are covered by the largest chunks that fit its lines. So a turn names a few
chunks of each size, however long the chat is, and adds one only when its new messages complete it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from hashlib import sha256
from itertools import accumulate, pairwise
from typing import Any, NamedTuple
from zlib import crc32

from actonce.core.errors import PayloadTooLarge
from actonce.core.settings import PAYLOAD_BYTES_MAX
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
"""Every turn names each file that has a blob of its own, so small files are cut like text."""
FILE_BLOB_BYTES = PAYLOAD_BYTES_MAX // 2
"""A larger file has several blobs."""


class _File(NamedTuple):
    """A file's URL, and the size of its data when packed. That is copied only while it is needed."""

    url: str
    size: int


class _Part(NamedTuple):
    """Consecutive bytes of a payload, and the files in them, in order."""

    start: int
    end: int
    files: list[_File]


def cut_payload(packed: bytes, messages: Sequence[dict[str, Any]], *, salt: bytes) -> CutValue:
    """What lies before the messages and behind the last full chunk makes one blob, which is this turn's own.

    Args:
        packed: a payload that ends with these messages.
        salt: begins every blob, so that payloads with different salts share none.

    Raises:
        PayloadTooLarge: it is too large even without its files.
    """
    files = _files(messages)
    sizes = [len(pack_extended(message)) for message in messages]
    starts = list(accumulate(sizes, initial=len(packed) - sum(sizes)))
    items = [memoryview(packed)[start:end] for start, end in pairwise(starts)]
    for number, of_message in files.items():
        sizes[number] -= sum(file.size for file in of_message)
    offsets = [0, *accumulate(sizes)]
    own_files = files.get(len(items) - 1, [])
    _check_size(starts[0] - sum(file.size for file in own_files) + offsets[-1], salt)
    lines = _grid_lines(offsets[-1], offsets[_anchor(messages, items, offsets)])
    borders = sorted({0, *(bisect_left(offsets, line) for line in lines)})

    def part(start: int, end: int) -> _Part:
        inside = [file for number, of_message in files.items() if start <= number < end for file in of_message]
        return _Part(starts[start], starts[end], inside)

    ref = BlobRef.of(packed)  # before the blobs exist, since it makes copies
    blobs = _Blobs(packed, salt)
    shared = [piece for start, end in pairwise(borders) for piece in blobs.add(part(start, end))[0]]
    before, after = blobs.add(_Part(0, starts[0], own_files), part(borders[-1], len(items)))
    return CutValue(ref._replace(pieces=(*before, *shared, *after)), blobs.by_digest)


def cut_files(packed: bytes, urls: Sequence[str], *, salt: bytes) -> CutValue:
    """As `cut_payload`, for a payload without a history. Its text can then be read without its files."""
    files = _largest((0, url) for url in urls).get(0, [])
    _check_size(len(packed) - sum(file.size for file in files), salt)
    ref = BlobRef.of(packed)
    blobs = _Blobs(packed, salt)
    (pieces,) = blobs.add(_Part(0, len(packed), files))
    return CutValue(ref._replace(pieces=tuple(pieces)), blobs.by_digest)


def _check_size(size: int, salt: bytes) -> None:
    """All but the files may end up in one blob."""
    if size > (limit := PAYLOAD_BYTES_MAX - len(salt)):
        raise PayloadTooLarge(f"the payload has {size:,} bytes without its large files; the limit is {limit:,} bytes")


def _files(messages: Sequence[dict[str, Any]]) -> dict[int, list[_File]]:
    """The files, by the number of their message. The payload's `files` hold the same characters."""
    return _largest(
        (number, value)
        for number, message in enumerate(messages)
        if isinstance(message["content"], list)
        for part in message["content"]
        if part["type"] != "text"
        for name, value in part[part["type"]].items()
        if name != "filename"
    )


def _largest(urls: Iterable[tuple[int, str]]) -> dict[int, list[_File]]:
    """The files that get blobs of their own, in their order."""
    fields = [(number, url, len(url) - url.rfind(",") - 1) for number, url in urls]
    large = [place for place, (_, _, chars) in enumerate(fields) if chars >= FILE_BYTES_MIN]
    files: dict[int, list[_File]] = {}
    for place in sorted(sorted(large, key=lambda place: -fields[place][2])[:FILES_MAX]):
        number, url, chars = fields[place]
        files.setdefault(number, []).append(_File(url, chars if url.isascii() else len(_data_of(url))))
    return files


def _data_of(url: str) -> bytes:
    return url.rpartition(",")[2].encode(errors="surrogatepass")


def _anchor(messages: Sequence[dict[str, Any]], items: Sequence[memoryview], offsets: Sequence[int]) -> int:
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

    def __init__(self, packed: bytes, salt: bytes) -> None:
        self._packed = packed
        self._salt = salt
        self.by_digest: dict[bytes, bytes] = {}

    def add(self, *parts: _Part) -> list[list[Slice]]:
        """Each file becomes a blob, and all that is around them one more. Returns the slices of each part."""
        split = [list(_split(self._packed, part)) for part in parts]
        around = iter(self._keep([text for spans in split for text in spans[::2]]))
        made = []
        for spans in split:
            slices = [next(around)]
            for file in spans[1::2]:
                for start in range(0, len(file), FILE_BLOB_BYTES):
                    slices += self._keep([file[start : start + FILE_BLOB_BYTES]])
                slices.append(next(around))
            made.append(slices)
        return made

    def _keep(self, texts: Sequence[memoryview]) -> list[Slice]:
        blob = b"".join([self._salt, *texts])
        digest = sha256(blob).digest()
        self.by_digest[digest] = blob
        return [Slice(digest, *span) for span in pairwise(accumulate(map(len, texts), initial=len(self._salt)))]


def _split(packed: bytes, part: _Part) -> Iterator[memoryview]:
    """What lies around the files of a part, and their data, in turn."""
    view = memoryview(packed)
    start = part.start
    for file in part.files:
        data = _data_of(file.url)
        end = packed.index(data[:64], start, part.end)  # a search for megabytes holds the interpreter lock for long
        if not packed.startswith(data, end, part.end):
            end = packed.index(data, end, part.end)
        yield view[start:end]
        start = end + len(data)
        yield view[end:start]
    yield view[start : part.end]
