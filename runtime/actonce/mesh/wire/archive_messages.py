"""Messages with which replicas follow each other's archives: see `mesh/archive_sync.py`. Tags 80 to 89."""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from actonce.mesh.wire.base import Count, MessageBase

PAGE_KEYS_MAX = 512
"""Lines of the change feed in one page, and keys in one request for rows."""

Number: TypeAlias = Annotated[int, Meta(ge=0, le=2**63 - 1)]
RowKey: TypeAlias = Annotated[str, Meta(min_length=2, max_length=1024)]


class ArchiveNews(MessageBase, frozen=True, tag=80):
    """The sender's archive has changed: its highest change number, its fingerprint, and its horizon."""

    number: Number
    fingerprint: Count
    horizon: Count


class ListChanges(MessageBase, frozen=True, tag=81):
    """Send at most `limit` lines of your change feed above this number."""

    request: Count
    after: Number
    limit: Annotated[int, Meta(ge=1, le=PAGE_KEYS_MAX)]


class Changes(MessageBase, frozen=True, tag=82):
    """A page of the change feed."""

    request: Count
    changes: bytes
    """A msgpack array of `[number, key, checksum]`."""
    end: bool
    """The page holds the last row that the sender had written when it read the request."""
    total: Count
    """The number of rows in the sender's archive."""
    complete: bool
    """The sender's archive holds everything that was removed from its document."""
    authoritative: bool
    """It is also up to date with the mesh, so it can stand in for rows that the receiver lost."""


class FetchRows(MessageBase, frozen=True, tag=83):
    """Send the rows with these keys, in order, and stop once they exceed `budget` bytes."""

    request: Count
    keys: Annotated[tuple[RowKey, ...], Meta(min_length=1, max_length=PAGE_KEYS_MAX)]
    budget: Count


class ArchiveRows(MessageBase, frozen=True, tag=84):
    """Rows for the first `handled` keys of a request. A key without a row is left out."""

    request: Count
    rows: bytes
    """A msgpack array of `[key, data]`."""
    handled: Annotated[int, Meta(ge=1, le=PAGE_KEYS_MAX)]
    horizon: Count


ArchiveMessage: TypeAlias = ArchiveNews | ListChanges | Changes | FetchRows | ArchiveRows

ChangeList: TypeAlias = Annotated[list[tuple[Number, RowKey, bytes]], Meta(max_length=PAGE_KEYS_MAX)]
RowList: TypeAlias = Annotated[list[tuple[RowKey, bytes]], Meta(max_length=PAGE_KEYS_MAX)]
