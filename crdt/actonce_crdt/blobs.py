"""References to blobs: large values that are stored outside the document and named by their SHA-256.

A reference stands in the bytes field that would hold the packed value, so entries keep their shape. It is the byte
0xC1, the 32 bytes of the digest and the size in 4 bytes. Msgpack never uses 0xC1, so no packed value is a reference.
If the value differs from its `sorted_form`, the digest of that follows, so that values compare without the disk.

Values can share blobs. The reference to such a value always has both digests, and neither names
a blob. Msgpack of its *pieces* follows, each a slice of a blob as `[digest, start, end]`.
"""

from collections.abc import Iterable
from hashlib import sha256
from operator import attrgetter
from typing import Annotated, Final, NamedTuple

from msgspec import Meta, MsgspecError
from msgspec.msgpack import Decoder, Encoder

from .entries import Done, Intent, Receipt, Record, Step, Task
from .facts import Count
from .history.entries import Proposal
from .memory.entries import MemoryWrite
from .values import has_type_notes, sorted_digest, sorted_form
from .waits.entries import Signal

BLOB_DIGEST_BYTES: Final = 32

_MARKER: Final = b"\xc1"
_SIZE_BYTES: Final = 4
_REFERENCE_BYTES: Final = len(_MARKER) + BLOB_DIGEST_BYTES + _SIZE_BYTES
_PIECES_AT: Final = _REFERENCE_BYTES + BLOB_DIGEST_BYTES
VALUE_FIELDS: Final = {
    Task: attrgetter("payload"),
    Done: attrgetter("result"),
    Step: attrgetter("result"),
    Intent: attrgetter("body"),
    Receipt: attrgetter("receipt"),
    MemoryWrite: attrgetter("value"),
    Signal: attrgetter("value"),
    Proposal: attrgetter("reference"),
}
"""The entry types that may refer to a blob, and how to get the field that does."""


class Slice(NamedTuple):
    """The bytes of a blob from `start` up to `end`."""

    digest: Annotated[bytes, Meta(min_length=BLOB_DIGEST_BYTES, max_length=BLOB_DIGEST_BYTES)]
    start: Count
    end: Count


_pack_pieces = Encoder().encode
_unpack_pieces = Decoder(Annotated[tuple[Slice, ...], Meta(min_length=1)]).decode


class BlobRef(NamedTuple):
    """The SHA-256 of a packed value, which names its blob unless it has pieces, and its size in bytes."""

    digest: bytes
    size: int
    sorted_digest: bytes = b""
    """The SHA-256 of the value's `sorted_form`, if that differs."""
    pieces: tuple[Slice, ...] = ()
    """If there are any, the value is their concatenation."""

    @classmethod
    def of(cls, packed: bytes) -> BlobRef:
        """The reference to this packed value. Hashes all of it."""
        digest, in_order = sha256(packed).digest(), sorted_digest(packed)
        return cls(digest, len(packed), b"" if in_order == digest else in_order)

    @property
    def blobs(self) -> dict[bytes, int]:
        """The digests of the blobs that hold the value, each with the offset up to which it is read."""
        if not self.pieces:
            return {self.digest: self.size}
        return {piece.digest: piece.end for piece in self.pieces}

    def encode(self) -> bytes:
        """The bytes that an entry holds in place of the value."""
        start = _MARKER + self.digest + self.size.to_bytes(_SIZE_BYTES)
        if not self.pieces:
            return start + self.sorted_digest
        return start + (self.sorted_digest or self.digest) + _pack_pieces(self.pieces)


def parse_ref(stored: bytes) -> BlobRef | None:
    """The reference in an entry's value field, or None if the field holds the value itself."""
    if not stored.startswith(_MARKER):
        return None
    size_at = _REFERENCE_BYTES - _SIZE_BYTES
    digest = stored[1:size_at]
    size = int.from_bytes(stored[size_at:_REFERENCE_BYTES])
    sorted_digest = stored[_REFERENCE_BYTES:_PIECES_AT]
    if len(stored) in (_REFERENCE_BYTES, _PIECES_AT):
        return BlobRef(digest, size, sorted_digest)
    try:
        pieces = _unpack_pieces(stored[_PIECES_AT:])
    except MsgspecError:
        return None
    return BlobRef(digest, size, b"" if sorted_digest == digest else sorted_digest, pieces)


def value_size(stored: bytes) -> int:
    """The size of the packed value that an entry's field holds or refers to."""
    ref = parse_ref(stored)
    return len(stored) if ref is None else ref.size


def blob_refs(record: Record) -> tuple[bytes, ...]:
    """The digests of the blobs that a record refers to."""
    value_of = VALUE_FIELDS.get(type(record))
    if value_of is None or value_of(record)[:1] != _MARKER:
        return ()
    ref = parse_ref(value_of(record))
    return tuple(ref.blobs) if ref is not None else ()


def all_blob_refs(records: Iterable[Record]) -> set[bytes]:
    """The digests of the blobs that any of these records refers to."""
    found: set[bytes] = set()
    for record in records:
        value_of = VALUE_FIELDS.get(type(record))
        if value_of is not None and value_of(record)[:1] == _MARKER:
            found.update(blob_refs(record))
    return found


def same_value(one: bytes, other: bytes) -> bool:
    """Whether two value fields stand for the same value, inline or as a reference, with dicts in any order."""
    if one == other:
        return True
    may_be_same = value_size(one) == value_size(other) or _may_have_type_notes(one) or _may_have_type_notes(other)
    return may_be_same and value_digest(one) == value_digest(other)


def distinct_writes(writes: Iterable[MemoryWrite]) -> list[MemoryWrite]:
    """The first write of each value, by `same_value`."""
    by_bytes: dict[bytes, MemoryWrite] = {}
    for write in writes:
        by_bytes.setdefault(write.value, write)
    if len(by_bytes) < 2:
        return list(by_bytes.values())
    if len(set(map(value_size, by_bytes))) == len(by_bytes) and not any(map(_may_have_type_notes, by_bytes)):
        return list(by_bytes.values())
    by_identity: dict[bytes, MemoryWrite] = {}
    for stored, write in by_bytes.items():
        by_identity.setdefault(value_digest(stored), write)
    return list(by_identity.values())


def _may_have_type_notes(stored: bytes) -> bool:
    """Notes count towards a value's size, so equal values may then differ in it."""
    ref = parse_ref(stored)
    return has_type_notes(stored) if ref is None else bool(ref.sorted_digest)


def value_digest(stored: bytes) -> bytes:
    """A digest that is equal for the value fields of which `same_value` holds."""
    ref = parse_ref(stored)
    return sha256(sorted_form(stored)).digest() if ref is None else ref.sorted_digest or ref.digest
