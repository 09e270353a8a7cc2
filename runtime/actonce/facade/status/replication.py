"""Measures the replication lag between this replica and each other member, in both directions. Read-only."""

from __future__ import annotations

import math
from dataclasses import dataclass

from actonce.engine.engine import Engine


@dataclass(frozen=True, slots=True, kw_only=True)
class Lag:
    """The lag in both directions."""

    unread_entries: int
    """Entries on our disk, written by this process, that the peer has not confirmed."""
    age_s: float | None
    """We have read all that the peer knew this long ago. None before its first answer."""


def lags(engine: Engine) -> dict[str, Lag]:
    """Return the lags by name, for the live members and for those that are silent but keep their tasks."""
    ledger = engine.ledger
    now = engine.world.now()
    in_play = engine.membership.in_play()
    found = {}
    for name, peer in sorted(engine.membership.peers.items()):
        if peer.member in in_play:
            # A peer's new view resets `contact` until its next heartbeat. Meanwhile the last heartbeat that it has
            # answered counts, unless we have been behind it for longer.
            synced_at = peer.contact if peer.contact > -math.inf else min(peer.echoed, peer.behind_since)
            found[name] = Lag(
                unread_entries=max(0, ledger.durable_clock - peer.read.get(ledger.client_id, 0)),
                age_s=max(0.0, now - synced_at) if synced_at > -math.inf else None,
            )
    return found
