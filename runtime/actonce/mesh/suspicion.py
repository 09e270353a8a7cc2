"""Eviction of members for silence or late answers, as pure functions of a `Peer`.

Silence follows SWIM (Das et al. 2002) and Lifeguard (arXiv 1707.00788): our own slowness must not look like a peer's
death, so silence is counted in our *active* time, in which a pause of ours takes one tick.

Lateness: a live member whose answers take longer than the contact window blocks everyone who needs its promise. It is
therefore *accused*: it is removed from the view, is told so, and stays passive until it is fast again. To keep two
halves of a mesh from accusing each other, only replicas in good contact with more than half of those in play may accuse
(exactly half suffices if it includes the first by name).

The accused stops counting as in play once it acknowledges the view without it. From then on it lacks a promise, and may
not drop its accusers and act alone; it catches up again instead. If it goes silent before acknowledging, it is given up
like any other member. A fixed wait of one contact window would be unsafe: a slow member that is then partitioned drops
its accusers after suspicion and continues with its tasks.

Two replicas in good contact with a third may accuse each other concurrently. Neither then lacks the other's promise, so
neither acknowledges. Each runs only its own tasks until one readmits the other, which then abandons its runs before it
acknowledges.

A member that reports itself as unfit (`condition.py`) is accused in the same way, by any replica that is fit.

Not promised: that all replicas accuse the same member. One whose answers are at the limit may be late for some and not
for others, who then wait for it.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.mesh.condition import UNFIT
from actonce.mesh.peers import Peer

STEADY_S = 30.0
"""A member that stayed this long is not flapping when it is removed again."""

REENTRY_DOUBLINGS_MAX = 5

STARVED_PATIENCE = 3
"""A replica that is short of CPU waits so many times as long before it removes a peer (Lifeguard's local health)."""

LATE_SHARE = 0.75
"""Of the contact window: answers that always take longer leave too little of it to act in."""


def silence_s(peer: Peer | None, member: Member, active: float) -> float:
    """Our active time since the member's last frame, or since we caught up with it; infinite if it is unknown."""
    return active - max(peer.heard, peer.adopted) if peer is not None and peer.member == member else math.inf


def suspicion_s(settings: Settings, me: Member, peer: Peer | None, member: Member) -> float:
    """Stretched where the member announced a longer contact window than ours: silence must outlast it."""
    window = peer.metadata.contact_window_s if peer is not None and peer.metadata is not None else 0.0
    outlast = window * (1 + settings.clock_rate_error_max) + settings.tick_s - settings.grace_s
    # Who never held us to be live has promised nothing: it may act without us while we count its silence.
    stranger = peer is None or peer.member != member or not peer.promises(me)
    return max(settings.suspicion_s, outlast) + (settings.grace_s if stranger else 0.0)


def may_be_replaced(settings: Settings, peers: Mapping[str, Peer], slept_s: float, apart_s: float) -> bool:
    """Whether others may have given us up while we slept for so long, out of contact for so long.

    Those with our settings wait for our suspicion at least. Others are there while a mesh changes its preset, one
    replica after the other: they wait for the contact window that we announced, and that may be shorter.
    """
    windows = {peer.metadata.contact_window_s for peer in peers.values() if peer.metadata is not None}
    same = windows <= {settings.contact_window_s}
    soonest_s = settings.suspicion_s if same else min(settings.suspicion_s, settings.contact_window_s)
    return slept_s >= 3 * settings.heartbeat_s and apart_s >= soonest_s


def look_at_answers(settings: Settings, peer: Peer, now: float, active: float) -> None:
    """Note since when the answers of this peer have been late."""
    if now - peer.echoed < LATE_SHARE * settings.contact_window_s:
        peer.late_since = math.inf
    else:
        peer.late_since = min(peer.late_since, active)


def all_answer_in_time(settings: Settings, peers: Iterable[Peer], now: float) -> bool:
    """Whether no peer's answers are late or were so at the last look, so that `look_at_answers` would note nothing."""
    late_after_s = LATE_SHARE * settings.contact_window_s
    return not [peer for peer in peers if now - peer.echoed >= late_after_s or peer.late_since != math.inf]


def is_late(settings: Settings, peer: Peer, active: float) -> bool:
    """Whether it has been late for as long as silence takes to evict. A shorter delay must not move tasks."""
    given_up_s = settings.suspicion_s + settings.grace_s
    return active - peer.late_since >= given_up_s - LATE_SHARE * settings.contact_window_s


def may_accuse(in_play: frozenset[Member], late: frozenset[Member]) -> bool:
    """Whether those in good touch with each other, we among them, are the ones to decide."""
    good = in_play - late
    return 2 * len(good) > len(in_play) or (2 * len(good) == len(in_play) and min(in_play) in good)


def is_left_out(peer: Peer, members: Iterable[Peer]) -> bool:
    """Whether the peer is unfit, and a fit member goes on without it. Keeping it would then only strand its tasks."""
    views = (one.view for one in members if one.settled and not one.condition & UNFIT)
    return bool(peer.condition & UNFIT) and any(view is not None and peer.member not in view.members for view in views)


def is_out(me: Member, required: frozenset[Member], peers: Mapping[str, Peer]) -> bool:
    """Whether a member whose promise we need has evicted us as too slow. It acts once we acknowledge that."""
    found = (peers.get(member.name) for member in required)
    return any(peer is not None and me in peer.accused for peer in found)


def removed(peer: Peer, active: float) -> None:
    """It leaves the view: its way back begins anew, and is longer the more often this happens."""
    peer.round_trips = 0
    peer.removals = 1 if active - peer.admitted >= STEADY_S else peer.removals + 1


def awaits_on_larger_side(peer: Peer, me: Member, members: frozenset[Member]) -> bool:
    """Whether the peer has readmitted us, and its view has more members that ours lacks than ours has in all.

    Then we were the ones cut off. Its side has stopped for our promise, so we must not delay that.
    """
    return peer.view is not None and me in peer.view.members and len(peer.view.members - members) > len(members)


def may_return(settings: Settings, peer: Peer, now: float, *, is_awaited: bool) -> bool:
    """Whether a peer may be admitted: after one fast answer, or several in a row if it was removed before.

    A flapping peer needs more each time, unless it `is_awaited`: it has tasks that nobody else may run, or it
    waits for our promise. Work would then only wait longer.
    """
    if not peer.removals:
        return peer.round_trips >= 1 and now - peer.contact < settings.contact_window_s
    needed = round_trips_needed(settings, peer, is_awaited=is_awaited)
    return peer.round_trips >= needed and now - peer.contact < settings.contact_window_s / 2


def round_trips_needed(settings: Settings, peer: Peer, *, is_awaited: bool) -> int:
    """How many heartbeats a peer must answer before it `may_return`."""
    if not peer.removals:
        return 1
    doublings = 0 if is_awaited else min(peer.removals - 1, REENTRY_DOUBLINGS_MAX)
    return settings.reentry_round_trips << doublings
