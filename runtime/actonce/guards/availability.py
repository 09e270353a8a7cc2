"""Keeps a majority of the voters at work where ownership alone would wait for another replica.

Both rules treat that replica as if it were partitioned away, which the guard makes safe:

- After a restart, a majority does not wait for the rest of its last view. An unguarded task could run twice then, so
  this needs an agent whose kinds all have the guard.
- A majority closes its links to a member that sends but does not receive. Its heartbeats would otherwise keep it in the
  view and renew its leases. A new link needs both directions, so the member is silent from then on.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from actonce.guards.electorate import Electorate
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce.mesh.session import PeerSession
from actonce.mesh.suspicion import LATE_SHARE, STEADY_S

BACKOFF_FACTOR = 2


class Availability:
    """Decides when this replica goes on with only a majority."""

    def __init__(
        self,
        *,
        membership: Membership,
        electorate: Electorate,
        sessions: Mapping[str, PeerSession],
        kinds: Callable[[], Collection[str]],
        is_guarded: Callable[[str], bool],
        note: Callable[[str], None],
    ) -> None:
        self._membership = membership
        self._electorate = electorate
        self._sessions = sessions
        self._kinds = kinds
        self._is_guarded = is_guarded
        self._note = note

    def may_resume_with(self, peers: Iterable[Peer]) -> bool:
        """Whether this replica has caught up once it has synced with these peers."""
        kinds = self._kinds()
        return bool(kinds) and all(map(self._is_guarded, kinds)) and self._is_majority_with(peers)

    def unanswered(self, peer: Peer, now: float) -> None:
        """Close the link to a member whose heartbeats have answered none of ours for too long.

        A slow link with a large frame on it looks the same. So the limit doubles each time, until the frame gets
        through.
        """
        membership = self._membership
        late_s = LATE_SHARE * membership.settings.contact_window_s
        if now - peer.unanswered_s - peer.disconnected_at >= STEADY_S:
            peer.disconnections = 0
        if peer.unanswered_s < late_s * BACKOFF_FACTOR**peer.disconnections:
            return
        if peer.member not in membership.in_play() or not any(map(self._is_guarded, self._kinds())):
            return
        answering = [other for other in membership.peers.values() if other is not peer and now - other.echoed < late_s]
        if self._is_majority_with(answering):
            self._note(f"{peer.member.name} sends but does not receive: its link is closed")
            peer.unanswered_s = 0.0
            peer.disconnections += 1
            peer.disconnected_at = now
            self._sessions[peer.member.name].link.close(goodbye=False)

    def _is_majority_with(self, peers: Iterable[Peer]) -> bool:
        members = {self._membership.me, *(peer.member for peer in peers)}
        return self._electorate.version is not None and self._electorate.is_majority(members)
