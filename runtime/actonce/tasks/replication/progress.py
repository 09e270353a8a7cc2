"""Says how far the other replicas have got with the entries that this replica knows.

Suppose that we have written seven entries, and that b has reported five and c all seven. Then `read_by_all` is 5, and
`read_by_one` is 7. Every wait for replication asks these questions, and no other module of this package reads a `Peer`.

A *client id* names the log of one process, and a *clock* is a position in that log. A peer has *read* an entry once it
is in that peer's memory, and *keeps* it once it is on that peer's disk. `guards/quorums.py` counts the disks of a
majority.

Invariant: what a process has reported counts only for that process. A restarted replica may have lost what it had read.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from actonce.core.ownership import Member
from actonce.guards.electorate import Electorate
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger


class Progress:
    """The reports of one replica's peers. An entry of our own counts only once it is on our disk."""

    def __init__(self, *, ledger: Ledger, membership: Membership, electorate: Electorate) -> None:
        self._ledger = ledger
        self._membership = membership
        self._electorate = electorate

    def read_by_all(self, members: Collection[Member]) -> int:
        """Return the clock below which our entries are on our disk, and all of these other members have read them."""
        return self._lowest_read(members, self._ledger.client_id, self._ledger.durable_clock)

    def log_read_by_all(self, members: Collection[Member], client: int) -> int:
        """Like `read_by_all`, for the log of any process."""
        return self._lowest_read(members, client, self._ledger.clock_of(client))

    def _lowest_read(self, members: Collection[Member], client: int, clock_here: int) -> int:
        lowest = clock_here
        for member in members:
            peer = self._membership.peers.get(member.name)
            if peer is None or peer.member.incarnation != member.incarnation:
                return 0
            lowest = min(lowest, peer.read.get(client, 0))
        return lowest

    def read_by_one(self) -> int:
        """Return the clock below which our entries are on our disk, and one live peer has read them, if any lives."""
        client = self._ledger.client_id
        peers = self._membership.peers
        live = self._membership.view.members - {self._membership.me}
        read = [peers[member.name].read.get(client, 0) for member in live if member.name in peers]
        return min(self._ledger.durable_clock, max(read)) if read else self._ledger.durable_clock

    def has_majority_read(self, client: int, clock: int) -> bool:
        """Whether a majority of the voters has read this client's entries below a clock. We count as a reader."""
        readers = {peer.member for peer in self._membership.peers.values() if peer.read.get(client, 0) >= clock}
        return self._electorate.is_majority(readers | {self._membership.me})

    def have_read(self, members: Collection[Member], clocks: Mapping[int, int]) -> bool:
        """Whether each of these members has read each of these logs up to its clock."""
        for member in members:
            peer = self._membership.peers.get(member.name)
            if peer is None or peer.member.incarnation != member.incarnation or not peer.covers(clocks):
                return False
        return True

    def have_answered(self, members: Collection[Member], since: float) -> bool:
        """Whether each of these members has answered since this time, and we have read all that it had then."""
        for member in members:
            peer = self._membership.peers.get(member.name)
            if peer is None or peer.member.incarnation != member.incarnation or peer.contact <= since:
                return False
        return True

    def highest_kept(self) -> int:
        """Return the highest clock below which any peer keeps our entries."""
        return max([peer.kept for peer in self._membership.peers.values()], default=0)

    def yet_to_keep(self, members: Collection[Member], clock: int) -> list[str]:
        """Name those of these members that confirm on request, and have not said that they keep this clock of ours."""
        names = []
        for member in sorted(members):
            peer = self._membership.peers.get(member.name)
            if peer is None or peer.metadata is None:
                continue
            if peer.metadata.keeps_on_request and peer.kept < clock:
                names.append(member.name)
        return names
