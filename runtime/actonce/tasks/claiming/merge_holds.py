"""Defers the takeover of a task whose claimant is about to be in play again.

After a partition, entries flow at once, but readmission takes several round trips. Until then each side sees a claimant
that is not in play, so each would outbid the other at every round trip and interrupt its handler. Once the views have
merged, the claim stands like any other.

Deferring a takeover is always safe. The wait is bounded for each takeover, since a peer may never be admitted.
"""

from __future__ import annotations

from actonce.core.ownership import Member
from actonce.mesh.membership import Membership
from actonce.mesh.suspicion import round_trips_needed


class MergeHolds:
    """The takeovers that one replica defers while views merge."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._since: dict[str, float] = {}
        """Task -> when its takeover was first deferred."""

    def defers(self, task: str, claimants: frozenset[Member], now: float) -> bool:
        """Whether this task, which we are about to claim, must wait. The first yes starts its time limit."""
        settings = self._membership.settings
        peers = [peer for member in claimants for peer in self._membership.returning_with(member)]
        if not peers:
            return False
        admission_s = max(round_trips_needed(settings, peer, is_awaited=False) for peer in peers) * settings.heartbeat_s
        deferred_since = self._since.setdefault(task, now)
        return now < deferred_since + admission_s + settings.suspicion_s + settings.grace_s

    def drop(self, task: str) -> None:
        """Forget a task that has ended, that we have claimed, or that is no longer ours to take."""
        self._since.pop(task, None)
