"""When a replica has caught up and may trust its state (ownership rule 0). Pure.

Without this rule: A dies, B runs a task, B dies, and A restarts on its older journal and runs the task again. So a
replica is caught up (`Settled`) only after reading everything known to the replicas that may have acted in its absence.
The same applies if A was only suspended, long enough for B to give it up: a suspension is treated like a restart.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from enum import Enum

from actonce.core.ownership import Member, View
from actonce.core.settings import Settings
from actonce.mesh.condition import UNFIT
from actonce.mesh.peers import Peer


class Settled(Enum):
    """How a replica caught up."""

    NEW = "first replica of a new mesh"
    PEER = "synced with a settled replica"
    REUNION = "synced with every replica of the last views on disk"
    MAJORITY = "synced with a majority of the voters, which guard all tasks"
    ALONE = "no replica of the last view came within the time limit: acting as after a partition"


class Waited(Enum):
    """How long a replica has been trying to catch up."""

    NOT = 0
    A_MOMENT = 1
    """Long enough to find running replicas: the last replica of one side of a partition searches for the other."""
    ENOUGH = 2
    """Long enough that missing replicas may never return."""

    @classmethod
    def by(cls, waited_s: float, undenied_s: float, settings: Settings) -> Waited:
        """Classify a wait. `undenied_s` is the time since the last denial, because a replica that denies us may be
        acting.
        """
        if min(waited_s, undenied_s) >= settings.start_alone_after_s:
            return cls.ENOUGH
        return cls.A_MOMENT if waited_s >= settings.contact_window_s else cls.NOT


def try_settle(
    me: str,
    last: View | None,
    new: bool,
    peers: Iterable[Peer],
    since: float,
    waited: Waited,
    suffice: Callable[[Collection[Peer]], bool] = lambda peers: False,
) -> Settled | None:
    """How the replica `me`, whose last view on disk is `last`, has caught up; None if it has not yet.

    `new` is the user's assertion that no mesh exists yet; it counts only on an empty journal. A peer is synced when it
    is linked, has answered a heartbeat sent after `since`, and we have read everything it had read, and its texts.
    `suffice` tells whether a guard lets us go on with only these synced peers.

    A caught-up peer counts only if it *vouches*. One that caught up from a third replica but has not been admitted by
    it does not know what that replica did meanwhile, and two such peers could catch up from each other. A peer without
    a view may not stand for the process of its name in our last view: see `Peer.speaks_for`.
    """
    known = last.members | last.lingering if last is not None else frozenset()
    synced = {
        peer.member.name: peer
        for peer in peers
        if peer.linked and peer.view and peer.contact >= since and not peer.texts_pending and peer.speaks_for(known)
    }
    if any(peer.vouches for peer in synced.values()):
        return Settled.PEER
    if last is None:
        return Settled.NEW if new else None
    reunion = {member.name for member in last.members | last.lingering}
    for peer in synced.values():
        if peer.view is not None:
            reunion |= {member.name for member in peer.view.members | peer.view.lingering}
    if reunion - {me} <= synced.keys() and (synced or waited is not Waited.NOT):
        return Settled.REUNION
    if waited is not Waited.NOT and suffice(synced.values()):
        return Settled.MAJORITY
    return Settled.ALONE if waited is Waited.ENOUGH else None


def first_members(me: Member, peers: Iterable[Peer], *, alone: bool) -> set[Member]:
    """The first view after catching up: us, and everyone the caught-up peers consider live, reachable or not.

    With `alone` (no caught-up peer) it is us and every linked peer. They may catch up at the same moment; having them
    in our view makes each side wait for the other's promise. A peer without a view on disk is left out. It can catch up
    only from a replica that may act, which then admits it, so nobody has to wait for it.

    The view of an unfit peer may be long out of date. If another peer vouches, it is ignored, as if it had no link yet.
    """
    members = {me}
    peers = list(peers)
    fit = [peer for peer in peers if not peer.condition & UNFIT]
    if not alone and any(peer.linked and peer.vouches and peer.contact > -math.inf for peer in fit):
        peers = fit
    for peer in peers:
        if peer.linked and peer.settled and peer.view is not None:
            members |= {m for m in peer.view.members | peer.view.lingering if m.name != me.name}
        elif peer.linked and alone and not peer.never_settled:
            members.add(peer.member)
    return members


def newcomers(members: frozenset[Member], peers: Iterable[Peer], since: float) -> frozenset[Member]:
    """The members among `peers` that reported after `since` that they have never caught up on their journal.

    They wait for a replica that may act, so waiting for their promise would deadlock. (They enter a view because a
    replica that catches up by reunion includes every linked peer, which might catch up at the same moment.) They
    reported it after entering our view, so nobody had admitted them by then, whichever other views contain them.
    """
    return frozenset(
        peer.member for peer in peers if peer.never_settled and peer.contact > since and peer.member in members
    )


def may_have_acted_alone(
    me: Member, member: Member, peers: Mapping[str, Peer], members: frozenset[Member], since: float, lags: bool = False
) -> bool:
    """Whether a departing member may know of actions that no remaining member has read.

    That is so if it had not admitted us, or died before we had read everything it knew when it did. It is also so
    if this replica `lags`: the member may have finished steps without waiting for us.

    `members`, our next view, are those remaining: we will need their promises and so read what they know. That excludes
    a member that also fell silent, and an earlier process of ours that may still be in another's last view. A member
    not heard `since` has already been awaited in vain; waiting again would never end.
    """
    peer = peers.get(member.name)
    if peer is None or peer.member != member or peer.heard < since:
        return False
    if peer.view is None:  # we know it from others only: with the last of them goes the last who could tell
        rest = [peers.get(other.name) for other in members - {me}]
        return all(other is None or other.view is None for other in rest)
    admitted = ((me in peer.view.members and peer.flushed) or peer.is_unfit_and_flushed) and not lags
    return not admitted and all(other.name == me.name for other in peer.view.members & members)
