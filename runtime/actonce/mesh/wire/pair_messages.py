"""The message about the tie-breaker: see `guards/pairing.py`. Tag 125."""

from __future__ import annotations

from actonce.mesh.wire.base import Count, MessageBase


class TieReadiness(MessageBase, frozen=True, tag=125):
    """Whether the sender could use the tie-breaker now. Sent on each new link, and whenever it changes."""

    roster: Count
    """The roster version for which this holds."""
    is_ready: bool
