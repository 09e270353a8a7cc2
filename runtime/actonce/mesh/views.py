"""Reactions to membership changes: store and then announce views, seek proof of deaths, record denials."""

from __future__ import annotations

import math
from collections.abc import Callable

from actonce.core.errors import ActonceError, NameTaken
from actonce.core.events import Event
from actonce.core.journal import Row
from actonce.core.ownership import Member, View
from actonce.core.world import World
from actonce.mesh.death_proof import DeathProver
from actonce.mesh.gossip import Gossip
from actonce.mesh.membership import Membership
from actonce.mesh.peer_metadata import LATER, PeerMetadata
from actonce.mesh.versions import TOO_OLD
from actonce.mesh.wire.messages import pack_view
from actonce.model.run import Gate
from actonce_crdt import name_is_valid
from actonce_transports.handshake import OUTDATED

ELSEWHERE = ("this is agent ", "a follower: ")
"""Prefixes of denials from replicas that do not act for our agent."""


class Views:
    """Carries out the side effects of view changes. `Membership` decides the views."""

    def __init__(
        self,
        world: World,
        membership: Membership,
        gossip: Gossip,
        gate: Gate,
        *,
        patient_s: float,
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._membership = membership
        self._gossip = gossip
        self._gate = gate
        self._tell_operator = tell_operator
        self.progressed: Event[[]] = Event()
        """A view reached the disk or a peer's death was established, which may let us act."""
        self.failed: Event[[ActonceError]] = Event()
        """Our name is taken, so the replica must stop."""
        self._deaths = DeathProver(world, is_back=self._is_linked, on_proof=self._proved, on_refused=self._refused)
        self._patient_until = world.now() + patient_s
        self.denials: dict[str, str] = {}
        """Address -> why the replica there last refused us."""
        self.denied_at: dict[str, float] = {}
        """Address -> when, on our clock. It is dialed again and again, so an old denial is over."""
        self.most = 0
        """Members of the largest view since our start."""

    @property
    def patient(self) -> bool:
        """Whether our name may still be taken by our own predecessor, whose journal was another one."""
        return self._world.now() < self._patient_until

    def changed(self, view: View) -> None:
        """Membership has installed this view."""
        self.most = max(self.most, len(view.members))
        # In a later turn, so that entries written under the old view are on disk, and pushed, before the new view.
        self.close_gate()
        self._world.call_soon(lambda: self._store(view))

    def close_gate(self) -> None:
        """Nothing leaves under promises that no longer hold."""
        self._gate.until = min(self._gate.until, self._membership.act_until())

    def unsettled(self) -> None:
        """Close the gate until we have caught up again."""
        self._gate.until = -math.inf
        self._gossip.announce()  # before any heartbeat, so that nobody catches up from us

    def _store(self, view: View) -> None:
        if view is self._membership.view:
            places = self._gossip.discovery  # who was alone looks for all that it knew: they may not know it
            row = Row("view", pack_view(view, places.in_use() or places.known))
            self._world.journal.append([row], lambda: self._durable(view))

    def _durable(self, view: View) -> None:
        self._membership.view_durable(view.number)
        self._gossip.announce()
        self.progressed.emit()

    def ended(self, metadata: PeerMetadata, name: str) -> None:
        """The link to this replica was read to its end, or lost."""
        self._deaths.ended(metadata, name)

    def _is_linked(self, member: Member) -> bool:
        peer = self._membership.peers.get(member.name)
        return peer is None or peer.member != member or peer.linked

    def _proved(self, member: Member, why: str) -> None:
        self._membership.observe_clock(self._world.now())
        self._membership.died(member, why)
        self.progressed.emit()

    def _refused(self, name: str) -> None:
        self._membership.observe_clock(self._world.now())
        self._membership.refused(name)
        self._gossip.beat()  # others may be waiting for our confirmation
        self.progressed.emit()

    def denied(self, address: str, reason: str) -> None:
        """The replica at this address refused us."""
        if TOO_OLD in reason and repr(self._membership.me.name) not in reason:
            return  # we refused it: `Versions` reports that
        if reason.endswith(OUTDATED) and name_is_valid(name := reason.removesuffix(OUTDATED)):
            self._gossip.versions.met_outdated(name)  # the transport refused it, before `Versions` could
            return
        self.denied_at[address] = self._world.now()
        if not reason.startswith(ELSEWHERE):
            self._membership.denied_at = self._world.now()
        if self.denials.get(address) != reason:  # it is dialed, and says so, again and again
            self.denials[address] = reason
            self._tell_operator(f"{address} refused us: {reason}")
        # The newcomer gives way. A working replica does not stop because its name was taken elsewhere. Nor does one
        # whose journal replaces a damaged one: peers will soon give up its previous process.
        me = self._membership.me
        taken = reason.startswith("name taken:") and repr(me.name) in reason  # else we refused it
        is_later = LATER not in reason or reason.endswith(f"{LATER}{me.incarnation}")
        gives_way = taken and (is_later or self._membership.settled is None)
        if gives_way and not self.patient and len(self._membership.view.members) <= 1:
            self.failed.emit(NameTaken(f"{address} says: {reason}. Choose another --name, or stop the other replica."))
