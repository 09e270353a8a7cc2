"""Decides whether a mesh relies on its tie-breaker, and knows whether each member could use it now.

Two voters are better than one only if either can break a tie. So the backup of a pair gets a vote once both members
have said that they are *ready*: their lock service answers, and the backup holds all large values. A voter of a pair is
ready while it finds the register open. All this only guides the autopilot and the reports. Safety rests on
`tie_breaker.py` alone.
"""

from __future__ import annotations

from collections.abc import Mapping

from actonce.core.ownership import Member
from actonce.core.world import World
from actonce.guards.electorate import Electorate
from actonce.guards.roster import Version
from actonce.guards.tie_breaker import TIE_BREAKER_VERSION, Found, TieBreaker
from actonce.mesh.blobs.service import Blobs
from actonce.mesh.membership import Membership
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.pair_messages import TieReadiness
from actonce.storage.ledger import Ledger


class Pairing:
    """One replica's view of the tie-breaker in the whole mesh."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        membership: Membership,
        electorate: Electorate,
        sessions: Mapping[str, PeerSession],
        blobs: Blobs,
        tie_breaker: TieBreaker | None,
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._electorate = electorate
        self._sessions = sessions
        self._blobs = blobs
        self.tie_breaker = tie_breaker
        """None if this replica has none."""
        self._own = TieReadiness(roster=0, is_ready=False)
        self._told: dict[PeerSession, TieReadiness] = {}
        self._heard: dict[str, tuple[Member, TieReadiness]] = {}
        self._caught_up_at: float | None = None
        """Since when we have been in contact with other members without a vote."""

    # Questions

    @property
    def is_shared(self) -> bool:
        """Whether every member has a tie-breaker."""
        if self.tie_breaker is None or self._ledger.mesh_version < TIE_BREAKER_VERSION:
            return False
        return all(peer.metadata and peer.metadata.breaks_ties for peer in self._membership.member_peers())

    def unready(self) -> list[str]:
        """The names of the members that have not said under the present roster that they are ready, sorted."""
        version = self._electorate.version
        ready = TieReadiness(roster=version.number if version is not None else 0, is_ready=True)
        peers = (peer.member for peer in self._membership.member_peers())
        names = [member.name for member in peers if self._heard.get(member.name) != (member, ready)]
        return sorted(names if self._own == ready else [*names, self._membership.me.name])

    @property
    def is_usable(self) -> bool:
        """Whether every member could use the tie-breaker now. Only then may a roster of two begin."""
        return self.is_shared and not self.unready()

    @property
    def keeps_two_voters(self) -> bool:
        """Whether a roster of two is to stay.

        It is given up if its register cannot be armed, or is no longer open. Each version has only one, so the pair
        gets another by going through a roster of one. Only the armer judges that: if the other voter has another URL by
        mistake, it will never find a register.
        """
        tie_breaker = self.tie_breaker
        version = self._electorate.version
        if tie_breaker is None or version is None or not self.is_shared:
            return False
        if tie_breaker.armer(version) != self._electorate.me:
            return True
        if tie_breaker.key_of(version) is None:
            return not tie_breaker.problem
        return tie_breaker.found not in (Found.MISSING, Found.CLOSED)

    @property
    def is_arming(self) -> bool:
        """Whether this replica is in a mesh of two that will soon be able to lose either member, but is not yet.

        A service that has failed is not waited for. A clean stop does not need it, so a rollout can go on.
        """
        if self.tie_breaker is None or not self.is_shared or len(self._membership.in_play()) != 2:
            return False
        if self.tie_breaker.problem or self.tie_breaker.found in (Found.MISSING, Found.CLOSED):
            return False
        return self.tie_breaker.found is Found.NOTHING_YET or bool(self.unready())

    # Progress

    def tick(self) -> None:
        """Let the tie-breaker work, and tell the peers if our readiness has changed."""
        version = self._electorate.version
        if self.tie_breaker is None or version is None:
            return
        self.tie_breaker.tick()
        self._own = TieReadiness(roster=version.number, is_ready=self._is_ready(self.tie_breaker, version))
        listeners = [session for session in self._sessions.values() if session.metadata.breaks_ties]
        for session in listeners:
            if self._told.get(session) != self._own:
                session.send(self._own)
        self._told = dict.fromkeys(listeners, self._own)

    def take(self, session: PeerSession, readiness: TieReadiness) -> None:
        """Handle a peer's message."""
        peers = self._membership.peers
        self._heard = {name: heard for name, heard in self._heard.items() if name in peers}
        self._heard[session.name] = (peers[session.name].member, readiness)

    def _is_ready(self, tie_breaker: TieBreaker, version: Version) -> bool:
        if self._electorate.me not in version.voters:
            return self._holds_all_blobs() and tie_breaker.answers
        self._caught_up_at = None
        return tie_breaker.answers and (len(version.voters) != 2 or tie_breaker.found is Found.OPEN)

    def _holds_all_blobs(self) -> bool:
        """Whether we have the large values from the time in which the others went on without us.

        Entries come first, and fresh contact shows that we have read them. Later values wait for every member.
        """
        membership = self._membership
        if not membership.others_in_play() or membership.act_until() <= self._world.now():
            self._caught_up_at = None
            return False
        if self._caught_up_at is None:
            self._caught_up_at = self._blobs.check_references()
        return not self._blobs.owes(self._caught_up_at)
