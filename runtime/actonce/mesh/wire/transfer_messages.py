"""Messages for pulling a payload too large to push: see `mesh/state_transfer.py`. Tags start at 72."""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from actonce.mesh.wire.base import Digest, MessageBase

MESSAGE_BYTES_MAX = 256 * 1024 * 1024
"""The largest message: a difference between two documents."""

Size: TypeAlias = Annotated[int, Meta(ge=0, le=MESSAGE_BYTES_MAX)]


class Offer(MessageBase, frozen=True, tag=72):
    """The sender holds an answer of `size` bytes with this BLAKE2b checksum, and keeps it for a while for `Take`."""

    digest: Digest
    size: Annotated[int, Meta(ge=1, le=MESSAGE_BYTES_MAX)]


class Take(MessageBase, frozen=True, tag=73):
    """A request for `count` offered bytes from `offset`. A count of 0 means complete or no longer wanted."""

    digest: Digest
    offset: Size
    count: Size


class Part(MessageBase, frozen=True, tag=74):
    """Bytes of what was offered, beginning at `offset`."""

    digest: Digest
    offset: Size
    data: Annotated[bytes, Meta(min_length=1)]


TransferMessage: TypeAlias = Offer | Take | Part
