"""References to blobs: large values that are stored outside the document and named by their SHA-256.

A reference stands in the bytes field that would hold the packed value, so entries keep their shape. It is the byte
0xC1, the 32 bytes of the digest and the size in 4 bytes. Msgpack never uses 0xC1, so no packed value is a reference.
"""

from hashlib import sha256
from operator import attrgetter
from typing import Final, NamedTuple

from .entries import Done, Intent, Receipt, Record, Step, Task
from .memory.entries import Cell

BLOB_DIGEST_BYTES: Final = 32

_MARKER: Final = b"\xc1"
_SIZE_BYTES: Final = 4
_REFERENCE_BYTES: Final = len(_MARKER) + BLOB_DIGEST_BYTES + _SIZE_BYTES
VALUE_FIELDS: Final = {
    Task: attrgetter("payload"),
    Done: attrgetter("result"),
    Step: attrgetter("result"),
    Intent: attrgetter("body"),
    Receipt: attrgetter("receipt"),
    Cell: attrgetter("value"),
}
"""The entry types that may refer to a blob, and how to get the field that does."""


class BlobRef(NamedTuple):
    """The name of a blob, and its size in bytes."""

    digest: bytes
    size: int

    @classmethod
    def of(cls, packed: bytes) -> "BlobRef":
        """The reference to this packed value. Hashes all of it."""
        return cls(sha256(packed).digest(), len(packed))

    def encode(self) -> bytes:
        """The bytes that an entry holds in place of the value."""
        return _MARKER + self.digest + self.size.to_bytes(_SIZE_BYTES)


def parse_ref(stored: bytes) -> BlobRef | None:
    """The reference in an entry's value field, or None if the field holds the value itself."""
    if len(stored) != _REFERENCE_BYTES or not stored.startswith(_MARKER):
        return None
    return BlobRef(stored[1:-_SIZE_BYTES], int.from_bytes(stored[-_SIZE_BYTES:]))


def value_size(stored: bytes) -> int:
    """The size of the packed value that an entry's field holds or refers to."""
    ref = parse_ref(stored)
    return len(stored) if ref is None else ref.size


def blob_refs(record: Record) -> tuple[bytes, ...]:
    """The digests of the blobs that a record refers to."""
    value_of = VALUE_FIELDS.get(type(record))
    ref = parse_ref(value_of(record)) if value_of is not None else None
    return (ref.digest,) if ref is not None else ()


def same_value(one: bytes, other: bytes) -> bool:
    """Whether two value fields stand for the same value, each either inline or as a reference."""
    if one == other:
        return True
    ref = parse_ref(one)
    if ref is None:
        ref = parse_ref(other)
        other = one
    return ref is not None and ref.size == len(other) and ref == BlobRef.of(other)
