"""Decides which replica founds the roster of a mesh that has run without a guard.

Suppose that a, b and c get the guard while c is cut off. If both sides founded a roster, each would have a majority,
and both would act. So only a side with most of the mesh's replicas founds one, and on that side only one replica.

A replica counts until the mesh has given it up, or the names of replaced machines would outnumber the live ones. That
is when an operator has retired it, or when it was away for so long that another replica has emptied its log
(`mesh/compaction.py`). A replica that waits for a roster empties no log, so waiting cannot turn it into a majority.

Not promised: a single roster if the sides had already been apart for `compact_absent_after_s` without the guard. They
then go on acting as they did, and the earlier roster counts once they meet.
"""

from __future__ import annotations

from actonce.guards.roster import Voter
from actonce.mesh.departed import retired_names
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger
from actonce_crdt import VOTERS_MAX


class FirstRoster:
    """One replica's view of who founds the roster."""

    def __init__(self, *, ledger: Ledger, membership: Membership) -> None:
        self._ledger = ledger
        self._membership = membership
        last = membership.view
        self._last_view = {member.name for member in last.members | last.lingering}
        """The members with which this replica stopped. One that has never had a task has no log."""

    def is_ours(self, now: float) -> bool:
        """Whether this replica founds it now. Fresh contact implies having read a roster that a member has founded."""
        membership = self._membership
        is_working = bool(membership.kinds) and membership.settled is not None and not membership.leaving
        if not is_working or membership.act_until() <= now:
            return False
        guarded = (peer for peer in membership.member_peers() if peer.metadata and peer.metadata.has_guarded_kind)
        is_first = all(membership.me.name < peer.member.name for peer in guarded)
        return is_first and self._is_larger_side()

    def voters(self, me: Voter) -> tuple[Voter, ...]:
        """Return the first voters: all members, as far as a roster has room.

        If the founder voted alone, it could act even if it were cut off before the others have read the roster.
        """
        peers = self._membership.member_peers()
        others = sorted((peer.member.name, peer.metadata.journal) for peer in peers if peer.metadata is not None)
        return tuple(sorted([me, *others[: VOTERS_MAX - 1]]))

    def missing(self) -> list[str]:
        """Return the names of the replicas that count and are not in our view, sorted."""
        document = self._ledger.document
        writers = {log for log in document.logs() if document.count(log)}
        counted = (writers | self._last_view) - retired_names(self._ledger)
        return sorted(counted - self._present())

    def _present(self) -> set[str]:
        return {member.name for member in self._membership.view.members}

    def _is_larger_side(self) -> bool:
        """Of two equal sides, as in a mesh of two, the one with the first name counts as the larger."""
        present, missing = self._present(), self.missing()
        if len(present) == len(missing):
            return min(present) < min(missing)
        return len(present) > len(missing)
