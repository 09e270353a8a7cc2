"""Placement as one replica sees it: the members' declarations for a kind, and the wait for a preferred replica."""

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
    """How the members in play place this kind, as far as they told us: one, unless a rolling upgrade changes it."""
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
        self._of = (-1, False)
        self._kept: dict[str, tuple[list[Placement], list[Member]]] = {}

    def of(self, kind: str) -> tuple[list[Placement], list[Member]]:
        """The placements that the members declare, and the members in play that are able."""
        membership = self._membership
        if self._of != (membership.version, membership.leaving):
            self._of = (membership.version, membership.leaving)
            self._kept.clear()
        if kind not in self._kept:
            able = list(filter(membership.able(kind), sorted(membership.in_play())))
            self._kept[kind] = (list(_known(declared(membership, kind))), able)
        return self._kept[kind]


def stand_in_s(membership: Membership, spec: TaskSpec, task: str, now: float) -> float:
    """How long to leave a task to a replica that comes before us, and is gone: see `Agent.task`, `stand_in_after`."""
    if spec.stand_in_after_s <= 0:
        return 0.0
    ours = preference(spec.placement, task, membership.me.name, membership.me.traits)
    gone = [
        peer.gone_at
        for peer in membership.peers.values()
        if not peer.leaving
        and peer.member not in membership.in_play()
        and stands_in(spec.placement, ours, preference(spec.placement, task, peer.member.name, peer.member.traits))
    ]
    return max(gone, default=-math.inf) + spec.stand_in_after_s - now
