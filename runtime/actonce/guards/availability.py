"""Keeps a majority of the voters at work where ownership alone would wait for another replica.

These rules treat that replica as if it were partitioned away, which the guard makes safe:

- A majority does not wait to catch up with the rest of its last view, as after a restart. An unguarded task could run
  twice then, so this needs an agent whose kinds all have the guard.
- A majority holds back the messages of a member that sends but does not receive, until one of them is an answer. Its
  heartbeats would otherwise keep it in the view and renew its leases. A slow link with a large frame on it looks the
  same, which is why the link stays open.
- A majority waits only briefly for a silent member that has `Settings.may_lag`, and has the guard on all its kinds.
  The tasks that it holds still wait for its lease.

Two replicas cannot hold each other back for good. Each goes on answering the last heartbeat that it has read, and the
answer to the later of those two is new to its sender.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from actonce.core.ownership import Member
from actonce.guards.electorate import Electorate
from actonce.mesh.condition import FAILED
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce.mesh.session import PeerSession
from actonce.mesh.suspicion import LATE_SHARE

LAG_HEARTBEATS = 2.4
"""A member that may lag is left behind after this many heartbeat intervals of silence."""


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
        tell_operator: Callable[[str], None],
    ) -> None:
        self._membership = membership
        self._electorate = electorate
        self._sessions = sessions
        self._kinds = kinds
        self._is_guarded = is_guarded
        self._tell_operator = tell_operator

    def may_resume_with(self, peers: Collection[Peer]) -> bool:
        """Whether these peers know all that we need. Without any, our roster might be that of an old copy of a disk."""
        kinds = self._kinds()
        is_guarded = all(map(self._is_guarded, kinds)) and not any(map(_has_unguarded_kinds, peers))
        return bool(peers and kinds) and is_guarded and self._is_majority_with(peers)

    def unanswered(self, peer: Peer, now: float) -> None:
        """Hold back the messages of a member whose heartbeats have answered none of ours for too long."""
        membership = self._membership
        late_s = LATE_SHARE * membership.settings.contact_window_s
        if peer.unanswered_s < late_s or peer.member not in membership.in_play():
            return
        if membership.condition & FAILED:  # the others withhold their answers on purpose
            return
        answering = [other for other in membership.peers.values() if other is not peer and now - other.echoed < late_s]
        if any(map(self._is_guarded, self._kinds())) and self._is_majority_with(answering):
            self._tell_operator(f"{peer.member.name} sends but does not receive: it counts as silent until it answers")
            peer.unanswered_s = 0.0
            self._sessions[peer.member.name].held = []

    def tick(self) -> None:
        """Go on without the silent members that allow it."""
        membership = self._membership
        if not (lagging := [peer for peer in membership.peers.values() if peer.metadata and peer.metadata.may_lag]):
            return
        quiet = membership.quiet_members(LAG_HEARTBEATS * membership.settings.heartbeat_s)
        for peer in lagging:
            if peer.member in quiet and self._can_do_without(peer, quiet):
                self._tell_operator(f"{peer.member.name} is silent and may lag: the majority goes on without it")
                membership.leave_behind(peer)

    def _can_do_without(self, peer: Peer, quiet: Collection[Member]) -> bool:
        membership = self._membership
        assert peer.metadata is not None
        kinds = peer.metadata.kinds
        if membership.settled is None or membership.isolated or any(map(peer.metadata.may_lack_guard, kinds)):
            return False
        heard = [other for other in membership.member_peers() if other.member not in quiet]
        return bool(heard) and all(map(self._is_guarded, kinds)) and self._is_majority_with(heard)

    def _is_majority_with(self, peers: Iterable[Peer]) -> bool:
        members = {self._membership.me, *(peer.member for peer in peers)}
        return self._electorate.version is not None and self._electorate.is_majority(members)


def _has_unguarded_kinds(peer: Peer) -> bool:
    return peer.metadata is not None and bool(peer.metadata.unguarded)
