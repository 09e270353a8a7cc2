"""The messages that move blobs between replicas: see `mesh/blobs`. Tags 90 to 99."""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from actonce.core.settings import PAYLOAD_BYTES_MAX
from actonce.mesh.wire.base import MessageBase
from actonce_crdt import BLOB_DIGEST_BYTES

PART_BYTES_MAX = 256 * 1024

BlobDigest: TypeAlias = Annotated[bytes, Meta(min_length=BLOB_DIGEST_BYTES, max_length=BLOB_DIGEST_BYTES)]
BlobSize: TypeAlias = Annotated[int, Meta(ge=1, le=PAYLOAD_BYTES_MAX)]
Offset: TypeAlias = Annotated[int, Meta(ge=0, lt=PAYLOAD_BYTES_MAX)]


class BlobOffer(MessageBase, frozen=True, tag=90):
    """The sender is about to write an entry that refers to this blob. Fetch it, and answer with `BlobKept`."""

    digest: BlobDigest
    size: BlobSize


class BlobKept(MessageBase, frozen=True, tag=91):
    """The offered blob is on the sender's disk and pinned. If `stored` is false, the disk refused it."""

    digest: BlobDigest
    stored: bool


class BlobRequest(MessageBase, frozen=True, tag=92):
    """Send up to `count` bytes from `offset` on. Answered by one `BlobPart` or `BlobAbsent`."""

    digest: BlobDigest
    offset: Offset
    count: Annotated[int, Meta(ge=1, le=PART_BYTES_MAX)]


class BlobPart(MessageBase, frozen=True, tag=93):
    """Unverified bytes of a blob that has `size` bytes in all. A whole blob may come unasked."""

    digest: BlobDigest
    size: BlobSize
    offset: Offset
    data: Annotated[bytes, Meta(min_length=1, max_length=PART_BYTES_MAX)]

    def is_sound(self) -> bool:
        return self.offset + len(self.data) <= self.size


class BlobAbsent(MessageBase, frozen=True, tag=94):
    """The sender does not have the requested bytes."""

    digest: BlobDigest
    offset: Offset


class BlobSuspect(MessageBase, frozen=True, tag=95):
    """Bytes that the receiver sent did not match the digest: it should verify its copy."""

    digest: BlobDigest


BlobMessage: TypeAlias = BlobOffer | BlobKept | BlobRequest | BlobPart | BlobAbsent | BlobSuspect
