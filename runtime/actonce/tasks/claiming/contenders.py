"""Finds the replicas that compete for the tasks of a kind, and the rules by which they are ranked.

A *placement* is such a rule (`core/placement.py`). Each replica declares one for each kind that it handles. They
normally agree, but differ during a rolling upgrade that changes the placement. A replica then owns a task only if it
ranks first under all of them.

A *stand-in* is a replica that owns a task only because a preferred replica is gone. It may wait for that one to return.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from contextlib import suppress

from actonce.core.errors import ConfigError
from actonce.core.ownership import Member
from actonce.core.placement import Placement, preference, stands_in
from actonce.mesh.membership import Membership
from actonce.model.agent import TaskSpec


def declared(membership: Membership, kind: str) -> list[str]:
    """The placements that we and the members in play have declared for a kind, as sorted texts."""
    found = {membership.kinds[kind]} if kind in membership.kinds else set()
    for member in membership.in_play() - {membership.me}:
        peer = membership.peers.get(member.name)
        if peer is not None and peer.member == member and peer.metadata is not None and kind in peer.metadata.kinds:
            found.add(peer.metadata.kinds[kind])
    return sorted(found)


def _known(texts: Iterable[str]) -> Iterator[Placement]:
    """Parse placements, skipping those that only a later version knows.

    That cannot give a task two owners: a replica that declares one takes only tasks it also owns under ours.
    """
    for text in texts:
        with suppress(ConfigError):
            yield Placement.parse(text)


class Contenders:
    """The eligible members and placements of each kind, cached until the membership changes."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._cached_for = (-1, False)
        """The version of the membership, and whether we were leaving, when the cache was filled."""
        self._cache: dict[str, tuple[list[Placement], list[Member]]] = {}

    def of(self, kind: str) -> tuple[list[Placement], list[Member]]:
        """The placements that the members declare for a kind, and the members in play that can run it."""
        membership = self._membership
        if self._cached_for != (membership.version, membership.leaving):
            self._cached_for = (membership.version, membership.leaving)
            self._cache.clear()
        if kind not in self._cache:
            able = list(filter(membership.able(kind), sorted(membership.in_play())))
            self._cache[kind] = (list(_known(declared(membership, kind))), able)
        return self._cache[kind]


def stand_in_s(membership: Membership, spec: TaskSpec, task: str, now: float) -> float:
    """How much longer to leave a task to a preferred replica that is gone. Zero or less means not at all.

    This implements `stand_in_after` of `Agent.task`. Nobody waits for a replica that has announced its leaving.
    """
    if spec.stand_in_after_s <= 0:
        return 0.0
    our_preference = preference(spec.placement, task, membership.me.name, membership.me.traits)
    last_gone_at = -math.inf
    for peer in membership.peers.values():
        if peer.leaving or peer.member in membership.in_play():
            continue
        its_preference = preference(spec.placement, task, peer.member.name, peer.member.traits)
        if stands_in(spec.placement, our_preference, its_preference):
            last_gone_at = max(last_gone_at, peer.gone_at)
    return last_gone_at + spec.stand_in_after_s - now
