"""Founds a mesh from replicas that were all started with the same options (`bootstrap_expect`).

It is a two-phase commit among N empty journals. The candidate with the smallest name proposes a founder set. Every
other founder stores its acceptance before it reports it, and accepts nothing else until it learns that the proposal was
abandoned. When all have accepted, the proposer stores its decision and starts the mesh as `new=True` would. The others
then join it like any new replica.

Founders own a majority of the seed list, so two founder sets share a replica, and that one accepts only one of them.
A replica with any evidence of an existing mesh takes no part, and stops those that it is linked to.

Not promised: a single mesh if N seeds have no record of the first one and cannot reach it; or, on a transport without
a seed list, if 2N replicas start on two sides of a partition. See docs/internals/bootstrap.md.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum

from msgspec import Struct, msgpack

from actonce.core.journal import BOOTSTRAP, Recovered, Row
from actonce.core.world import World
from actonce.mesh.discovery import Discovery
from actonce.mesh.membership import Membership
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.bootstrap_messages import Candidacy, Founder, Proposal
from actonce.storage.ledger import Ledger

DENIAL_SEARCHES = 3
"""For how many search periods a refusal keeps a replica from founding: longer than the pause between two dials."""


@dataclass(frozen=True, slots=True)
class SeedList:
    """The addresses that `join` stands for at present. Empty on a transport whose addresses are not replicas."""

    addresses: frozenset[str] = frozenset()
    own: frozenset[str] = frozenset()
    """Those that lead to this replica."""


class Acceptance(Struct, frozen=True, array_like=True):
    """The content of a journal row of kind BOOTSTRAP."""

    proposal: Proposal | None = None
    is_decided: bool = False
    """This replica proposed it, and all founders have accepted."""


class Obstacle(Enum):
    """What keeps a replica from founding a mesh."""

    MESH_EXISTS = "a mesh exists"
    SEARCHING = "searching for an existing mesh"
    REFUSED = "a replica refuses this one"
    UNLISTED = "not in the seed list"
    OTHER_EXPECTATION = "a candidate expects another number"
    TOO_FEW = "too few candidates"
    NO_MAJORITY = "the founders are no majority of the seed list"
    UNDECIDED = "an accepted proposal is undecided"
    AGREEING = "the founders have yet to agree"


@dataclass(frozen=True, slots=True)
class Waiting:
    """An obstacle, and the replicas that it is about."""

    obstacle: Obstacle
    names: tuple[str, ...] = ()


class Bootstrap:
    """One replica's part in founding a mesh. It does nothing once the replica has been a member."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        membership: Membership,
        sessions: Mapping[str, PeerSession],
        discovery: Discovery,
        recovered: Recovered,
        expect: int | None,
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._sessions = sessions
        self._discovery = discovery
        self._tell_operator = tell_operator
        self._name = membership.me.name
        self._journal = recovered.journal_id
        self.expect = expect or 0
        self.seeds: SeedList | None = None
        """None until the join addresses have been resolved."""
        self.founders: tuple[Founder, ...] = ()
        """Set when this replica starts the mesh."""
        self._stored = msgpack.decode(recovered.bootstrap, type=Acceptance) if recovered.bootstrap else Acceptance()
        self._is_storing = False
        self._knows_mesh = bool(recovered.damage)
        self._has_met_member = False
        self._round = 0
        self._proposed: Proposal | None = None
        self._heard: dict[str, tuple[PeerSession, Candidacy]] = {}
        self._search_s = membership.settings.suspicion_s + membership.settings.grace_s
        self._searched_s = 0.0
        """Counted in heartbeats, so that a pause of this process is no time spent searching."""

    @property
    def is_active(self) -> bool:
        """Whether this replica may yet found a mesh, or waits to join its first one."""
        return self.expect > 0 and not self._membership.view.members

    # Input

    def seeds_resolved(self, seeds: SeedList) -> None:
        """Dial the addresses that are new in the seed list, and search them for a mesh before founding one."""
        before = self.seeds or SeedList()
        self.seeds = seeds
        for address in sorted(before.addresses - seeds.addresses):
            self._discovery.forget(address)
        if added := seeds.addresses - before.addresses:
            self._discovery.named(sorted(added - seeds.own - self._discovery.given.keys()))
            self._searched_s = 0.0

    def heard(self, session: PeerSession, candidacy: Candidacy) -> None:
        """Record a peer's candidacy. It counts for as long as the link that brought it."""
        if self.is_active:
            self._heard[session.name] = (session, candidacy)

    def view_announced(self) -> None:
        """Remember a peer that has been a member, even if its journal is lost before we have read it."""
        if self.is_active:
            peers = self._membership.peers.values()
            self._has_met_member |= any(peer.view is not None and not peer.never_settled for peer in peers)

    def beat(self) -> None:
        """Take the next step, and report our state to all peers. Call it at each heartbeat."""
        if not self.is_active or self.seeds is None:
            return
        self._searched_s += self._membership.settings.heartbeat_s
        self._knows_mesh = self._knows_mesh or self._holds_history()
        self._heard = {name: heard for name, heard in self._heard.items() if self._sessions.get(name) is heard[0]}
        if not self._is_storing:
            self._advance()
        candidacy = self._candidacy()
        for session in list(self._sessions.values()):
            session.send(candidacy)

    # What is known

    def _holds_history(self) -> bool:
        """Whether the document has entries that only a mesh writes. Submissions may precede the mesh."""
        state = self._ledger.state
        if self._ledger.is_founded or state.upgrades or state.rosters or state.floors:
            return True
        if any(quota.gifts for quota in state.quotas.values()):  # not shares: with `reclaim`, every start writes one
            return True
        return any(task.claim is not None for task in self._ledger.tasks.resident.values())

    @property
    def _is_refused(self) -> bool:
        return self._world.now() - self._membership.denied_at < DENIAL_SEARCHES * self._search_s

    @property
    def _is_searching(self) -> bool:
        peers = self._membership.peers.values()
        return self._searched_s < self._search_s or any(peer.linked and peer.view is None for peer in peers)

    def _candidacy(self) -> Candidacy:
        seeds = self.seeds or SeedList()
        return Candidacy(
            expect=self.expect,
            seeds=len(seeds.addresses),
            own_seeds=len(seeds.own),
            is_ready=not self._is_searching and not self._is_refused,
            knows_mesh=self._knows_mesh or self._has_met_member or self._stored.is_decided,
            round=self._round,
            proposal=self._proposed or self._stored.proposal,
        )

    def _present(self) -> dict[str, Candidacy]:
        """Our candidacy, and those of the peers whose documents we have just read to their end, sorted by name."""
        since = self._world.now() - self._membership.settings.contact_window_s
        present = {self._name: self._candidacy()}
        for name, (session, candidacy) in self._heard.items():
            if self._sessions.get(name) is session and self._membership.peers[name].contact > since:
                present[name] = candidacy
        return dict(sorted(present.items()))

    def _choose(self, present: Mapping[str, Candidacy]) -> tuple[str, ...] | Waiting:
        """The names of the founders, as this replica would choose them now, or why there are none."""
        if witnesses := tuple(name for name, one in present.items() if one.knows_mesh):
            return Waiting(Obstacle.MESH_EXISTS, witnesses)
        if self._is_refused:
            return Waiting(Obstacle.REFUSED)
        if not present[self._name].is_listed:
            return Waiting(Obstacle.UNLISTED)
        listed = {name: one for name, one in present.items() if one.is_listed}
        if others := tuple(name for name, one in listed.items() if one.expect != self.expect):
            return Waiting(Obstacle.OTHER_EXPECTATION, others)
        if len(listed) < self.expect:
            return Waiting(Obstacle.TOO_FEW, tuple(listed))
        names = tuple(listed)[: self.expect]
        if not is_majority([listed[name] for name in names]):
            return Waiting(Obstacle.NO_MAJORITY, names)
        if searching := tuple(name for name in names if not listed[name].is_ready):
            return Waiting(Obstacle.SEARCHING, searching)
        proposers = {one.proposal.proposer for one in present.values() if one.proposal is not None}
        if rivals := proposers - {names[0]}:
            return Waiting(Obstacle.UNDECIDED, tuple(sorted(rivals)))
        return names

    def waiting(self) -> Waiting:
        """What an active replica is waiting for."""
        if self._is_refused:
            return Waiting(Obstacle.REFUSED)
        if self.seeds is None or (self._stored.is_decided and not self._has_met_member):
            return Waiting(Obstacle.SEARCHING, (self._name,))
        present = self._present()
        choice = self._choose(present)
        accepted = self._stored.proposal
        is_stopped = isinstance(choice, Waiting) and choice.obstacle is Obstacle.MESH_EXISTS
        if accepted is not None and not is_stopped and (absent := set(accepted.names) - present.keys()):
            return Waiting(Obstacle.UNDECIDED, tuple(sorted(absent)))
        return choice if isinstance(choice, Waiting) else Waiting(Obstacle.AGREEING, choice)

    # The protocol

    def _advance(self) -> None:
        if self._stored.is_decided:
            # After a restart the document may hold our own first entries, so only a member is evidence of another mesh.
            if not (self._is_searching or self._is_refused or self._has_met_member):
                self._found()
            return
        present = self._present()
        if self._stored.proposal is not None:
            if self._is_abandoned(self._stored.proposal, present):
                self._store(Acceptance())
            return
        choice = self._choose(present)
        names = () if isinstance(choice, Waiting) else choice
        founders = tuple((name, self._journal_of(name)) for name in names)
        if self._proposed is not None and self._proposed.founders != founders:
            self._proposed = None
            self._round += 1
        if names[:1] == (self._name,):
            self._propose(founders, present)
        elif self._name in names:
            self._accept(present[names[0]].proposal, founders)

    def _journal_of(self, name: str) -> str:
        return self._journal if name == self._name else self._sessions[name].metadata.journal

    def _propose(self, founders: tuple[Founder, ...], present: Mapping[str, Candidacy]) -> None:
        proposal = Proposal(incarnation=self._membership.me.incarnation, round=self._round, founders=founders)
        self._proposed = proposal
        if all(present[name].proposal == proposal for name in proposal.names[1:]):
            self._store(Acceptance(proposal, is_decided=True))

    def _accept(self, proposal: Proposal | None, founders: tuple[Founder, ...]) -> None:
        if proposal is not None and proposal.founders == founders:
            self._tell_operator(f"accepts {', '.join(proposal.names)} as the first members of a new mesh")
            self._store(Acceptance(proposal))

    def _is_abandoned(self, proposal: Proposal, present: Mapping[str, Candidacy]) -> bool:
        """Whether no mesh has come of a proposal, and none will."""
        proposer = present.get(proposal.proposer)
        if proposer is None or proposer.knows_mesh:
            return False
        metadata = self._sessions[proposal.proposer].metadata
        if (proposal.proposer, metadata.journal) == proposal.founders[0]:
            return (metadata.incarnation, proposer.round) > (proposal.incarnation, proposal.round)
        # The decision may have been lost with the proposer's journal, and live on in another founder.
        return all(name in present and not present[name].knows_mesh for name in proposal.names)

    def _store(self, acceptance: Acceptance) -> None:
        """Nothing changes, in particular not our round, until the row is on disk."""

        def stored() -> None:
            self._is_storing = False
            self._stored = acceptance

        self._is_storing = True
        self._world.journal.append([Row(BOOTSTRAP, msgpack.encode(acceptance))], stored)

    def _found(self) -> None:
        assert self._stored.proposal is not None
        if not self.founders:
            self.founders = self._stored.proposal.founders
            self._tell_operator(f"bootstraps a new mesh with {', '.join(self._stored.proposal.names)}")
            self._membership.permit_founding(self._world.now())


def is_majority(founders: list[Candidacy]) -> bool:
    """Whether these candidates own more than half of the longest seed list among them, if any has one."""
    seeds = max(one.seeds for one in founders)
    return seeds == 0 or 2 * sum(one.own_seeds for one in founders) > seeds
