"""The messages about who holds all stored data: see `mesh/copies.py`. Tags 120 to 124."""

from __future__ import annotations

from typing import TypeAlias

from actonce.mesh.wire.base import Count, Digest, MessageBase


class CopyState(MessageBase, frozen=True, tag=120):
    """What the sender lacks. Repeated while it lacks anything, and sent once more when it no longer does."""

    blobs_held: Count
    blobs_lacking: Count
    rows_lacking: Count
    lacks_texts: bool
    is_starting: bool
    """It has not had a complete copy since its start."""

    @property
    def lacks_data(self) -> bool:
        """Whether anything is lacking."""
        return bool(self.blobs_lacking or self.rows_lacking or self.lacks_texts)


class CopyAsk(MessageBase, frozen=True, tag=121):
    """The sender is leaving, and the receiver has read its entries. Answered by `CopyKept`, however late."""

    text_digest: Digest | None
    """None if it has no texts."""


class CopyKept(MessageBase, frozen=True, tag=122):
    """The sender is not leaving, and has on its disk all that the receiver held when it sent `CopyAsk`."""


CopyMessage: TypeAlias = CopyState | CopyAsk | CopyKept
