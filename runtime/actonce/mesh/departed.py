"""Forgets peers that are gone, so that replacing machines under fresh names does not grow status or memory.

A forgotten peer that returns is met like a new one. The peers that the mesh is short of are kept for as long as it is,
if they may be alive behind a partition or if they are half of the mesh: the health warnings name them.
"""

from __future__ import annotations

from collections.abc import Callable

from actonce.mesh.discovery import Discovery
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce.mesh.versions import Versions
from actonce.mesh.views import Views
from actonce.storage.ledger import Ledger

REPLACED_MAX = 8
"""Peers that left or were replaced, and are remembered for a while. Beyond that, the oldest are forgotten at once."""
SCAN_S = 1.0


def retired_names(ledger: Ledger) -> set[str]:
    """The names under which a journal was retired. A later process may use such a name again."""
    return {key.partition("/")[0] for key, entry in ledger.state.departures.items() if entry.cause == "retired"}


def is_retired(ledger: Ledger, peer: Peer) -> bool:
    """Whether the journal of this peer was retired."""
    journal = peer.metadata.journal if peer.metadata is not None else ""
    entry = ledger.state.departures.get(f"{peer.member.name}/{journal}")
    return entry is not None and entry.cause == "retired"


def is_anyone_away(ledger: Ledger, membership: Membership, versions: Versions) -> bool:
    """Whether a remembered replica is neither in this member's view nor retired, and so may return with old data."""
    if ledger.read_only:
        return False
    present = {member.name for member in membership.view.members}
    return bool(versions.remembered() - present - retired_names(ledger))


class DepartedPeers:
    """Decides when the record of a peer is dropped."""

    def __init__(
        self,
        *,
        now: Callable[[], float],
        ledger: Ledger,
        membership: Membership,
        views: Views,
        discovery: Discovery,
        stand_in_after_s: float,
    ) -> None:
        """
        Args:
            stand_in_after_s: the longest time for which a task waits for a replica that is gone.
        """
        self._now = now
        self._ledger = ledger
        self._membership = membership
        self._views = views
        self._discovery = discovery
        self._kept_s = max(membership.settings.compact_absent_after_s, stand_in_after_s)
        self._gone_since: dict[str, float] = {}
        self._scan_at = now()

    def tick(self) -> None:
        """Time passed. While the mesh version may still rise, every name counts."""
        now = self._now()
        membership = self._membership
        if (
            now < self._scan_at
            or membership.settled is None
            or self._ledger.mesh_version < self._ledger.highest_version
        ):
            return
        self._scan_at = now + SCAN_S
        playing = {member.name for member in membership.in_play()}
        gone = {name: peer for name, peer in membership.peers.items() if not peer.linked and name not in playing}
        self._gone_since = {name: self._gone_since.get(name, now) for name in gone}
        missing = self._views.most - len(playing)
        is_outnumbered = missing >= len(playing)
        replaced = 0
        for name in sorted(gone, key=lambda name: (-self._gone_since[name], name)):
            peer = gone[name]
            gone_s = now - self._gone_since[name]
            was_retired = is_retired(self._ledger, peer)
            is_missed = is_outnumbered or membership.only_silent(peer.member)
            if missing > 0 and is_missed and not peer.leaving and not was_retired:
                missing -= 1
                continue
            replaced += 1
            if gone_s >= self._lease_s(peer) and (was_retired or replaced > REPLACED_MAX or gone_s >= self._kept_s):
                self._forget(peer, is_retired=was_retired)
                if was_retired and missing > 0:
                    missing -= 1
                    self._views.most -= 1

    def _lease_s(self, peer: Peer) -> float:
        """Voters measure a peer's lease by its record, so that outlives any lease."""
        settings = self._membership.settings
        window_s = peer.metadata.contact_window_s if peer.metadata is not None else 0.0
        return 2 * max(window_s, settings.suspicion_s + settings.grace_s)

    def _forget(self, peer: Peer, *, is_retired: bool) -> None:
        """The address of a peer that only fell silent stays: it may be the one way to heal a partition."""
        if peer.metadata is not None and (is_retired or not self._membership.only_silent(peer.member)):
            self._discovery.forget(peer.metadata.address)
        self._membership.forget(peer.member.name)
