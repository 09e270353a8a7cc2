"""Delegation: an owner without a free worker slot writes the claim in another replica's name.

Only the owner decides and there is no work stealing, so there is no race. A delegate that cannot start the task within
DELEGATE_TIMEOUT_S hands it back with a higher-epoch claim in the owner's name.

A delegate starts only tasks delegated by a member of its current view. A dead replica's claim may arrive late, after
its successor has acted on our promise that we had read everything; such a task is handed to its owner instead.
"""

from __future__ import annotations

from collections.abc import Iterable

from actonce.core.ownership import Member, View
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce_crdt import Claim

DELEGATE_TIMEOUT_S = 0.5


def is_delegated_to(me: Member, claim: Claim | None) -> bool:
    """Whether this claim delegates the task to us."""
    return claim is not None and bool(claim.holder) and Member(*claim.claimant) == me


def may_start(view: View, claim: Claim) -> bool:
    """Whether the delegating replica is in our view, so that we may start the task."""
    return Member(claim.author, claim.incarnation) in view.members


def _free(membership: Membership) -> list[Peer]:
    """The members that have a free worker slot, a link to us and a view that contains us, sorted by name."""
    members = membership.view.members
    me = membership.me
    peers = (membership.peers[name] for name in sorted(membership.peers))
    return [peer for peer in peers if peer.linked and peer.free > 0 and peer.member in members and peer.promises(me)]


def is_any_able(membership: Membership, kinds: Iterable[str]) -> bool:
    """Whether anybody could start a task of one of these kinds at once."""
    free = _free(membership)
    return any(membership.able(kind)(peer.member) and kind not in peer.throttled for peer in free for kind in kinds)


def pick(membership: Membership, kind: str) -> Member | None:
    """Choose the peer with the most free worker slots that can start this kind, and count one of them as taken."""
    able = membership.able(kind)
    fit = [peer for peer in _free(membership) if able(peer.member) and kind not in peer.throttled]
    if not fit:
        return None
    best = max(fit, key=lambda peer: peer.free)
    best.free -= 1
    return best.member
