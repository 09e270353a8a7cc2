"""Sends a small blob ahead of its offer, which saves the round trips of requesting it.

A peer's requests show its `Window`. A push is at most two such windows, and only one is under way on a link, so it
delays no heartbeat for long. After a slow or missing answer, the peer requests the next blob, and so measures the link.
"""

from __future__ import annotations

from dataclasses import dataclass

from actonce.mesh.blobs.window import PARTS

PUSH_BYTES_MAX = 128 * 1024


@dataclass(slots=True)
class Pushes:
    """What may be pushed on one link."""

    _allowed_bytes: int = 0
    _unanswered: bytes = b""
    """The digest of the blob that is under way."""
    _due_at: float = 0.0

    def requested(self, count: int, now: float) -> None:
        """The peer has requested a part of this size."""
        if self._unanswered and now > self._due_at:
            self.answered(self._unanswered, now)
        self._allowed_bytes = min(PUSH_BYTES_MAX, max(self._allowed_bytes, 2 * PARTS * count))

    def begin(self, digest: bytes, size: int, *, due_at: float) -> bool:
        """Return whether this blob may be pushed. If so, it counts as under way."""
        if self._unanswered or size > self._allowed_bytes:
            return False
        self._unanswered = digest
        self._due_at = due_at
        return True

    def answered(self, digest: bytes, now: float) -> None:
        """The peer has answered the offer of this blob."""
        if digest == self._unanswered:
            self._unanswered = b""
            if now > self._due_at:
                self._allowed_bytes = 0
