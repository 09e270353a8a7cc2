"""Lets a majority of the replicas' clocks outvote a wrong one.

A replica whose host's clock is outvoted takes the time of the others, for all that reads `World.wall`. It keeps that
time by its steady clock while no majority is in reach. Heartbeats still show the host's clock, so the replicas
never vote on a corrected time, and `status` goes on naming the wrong clock.

Two clocks cannot outvote each other. But a witness's clock is wrong if it is behind a time that the mesh has already
reached, as when a small machine boots without a battery. Otherwise it still holds back a clock that jumps ahead.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce.storage.ledger import Ledger

TOLERANCE_S = 5.0
"""Clocks that differ by no more than this agree."""


class ClockVote:
    """Compares the host's clock of one replica with those of its peers."""

    def __init__(
        self, *, world: World, membership: Membership, ledger: Ledger, tell_operator: Callable[[str], None]
    ) -> None:
        self._world = world
        self._membership = membership
        self._ledger = ledger
        self._tell_operator = tell_operator
        self._host_base = world.host_wall() - world.now()
        self._stepped_at = -math.inf
        self._agreed_base = -math.inf
        """The base on which a majority last agreed."""

    def count(self) -> None:
        """Set `World.wall_base` and `Peer.has_wrong_clock`, if a majority of the clocks agree.

        A clock is compared by its base: the unix time at which our steady clock showed zero. A reading counts only if
        its heartbeat has answered a recent one of ours, since any other may have waited in a queue. After a step of our
        own clock it must be a later one, since all clocks may have been set at once.
        """
        world = self._world
        now = world.now()
        own = world.host_wall() - now
        if abs(own - self._host_base) > TOLERANCE_S:
            self._stepped_at = now
        self._host_base = own
        since = max(self._stepped_at, now - self._membership.settings.contact_window_s)
        peers = [peer for peer in self._membership.peers.values() if peer.echoed > since and peer.wall_s > 0]
        bases = sorted([own, *[peer.wall_s - peer.wall_at for peer in peers]])
        median = bases[len(bases) // 2]
        agreeing = [base for base in bases if -TOLERANCE_S <= base - median <= TOLERANCE_S]
        if not peers:
            return
        if 2 * len(agreeing) <= len(bases):
            self._judge_witnesses(peers, now)
            return
        self._agreed_base = median
        for peer in peers:
            peer.has_wrong_clock = peer.wall_s - peer.wall_at not in agreeing
        if own not in agreeing and world.wall_base is None:
            self._tell_operator(
                f"the local clock is off by {own - median:+.0f} s, so the time of the other replicas counts"
            )
        world.wall_base = None if own in agreeing else median

    def _judge_witnesses(self, peers: list[Peer], now: float) -> None:
        """Mark the witnesses whose clocks have gone back. After our restart, only the schedules' marks show that."""
        reached_s = max([self._agreed_base + now, *(mark.slot for mark in self._ledger.state.marks.values())])
        for peer in peers:
            is_witness = peer.metadata is not None and not peer.metadata.kinds
            if is_witness and peer.wall_s + now - peer.wall_at < reached_s - TOLERANCE_S:
                peer.has_wrong_clock = True
