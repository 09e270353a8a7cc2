"""Whether this replica's links are so much slower than those of the others that it sets everyone's pace.

Every replica reports the round trip within which it reaches a majority. One is slow only in comparison with a majority
that is several times faster, so nobody is in a mesh of two, or in one whose links are all slow. A verdict needs seconds
of evidence, and is withdrawn only at half the threshold.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

from actonce.mesh.condition import UNFIT, Condition
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer

FASTER = 4
"""How many times faster the majority must be."""
HYSTERESIS = 2
ONSET_WINDOWS = 4
"""Contact windows for which the links must have been slow."""


@dataclass(slots=True, kw_only=True)
class _Level:
    """One verdict. Its limits are in contact windows."""

    condition: Condition
    round_trip: float
    recovery: float
    """How long the links must have been fast before it is withdrawn."""
    holds: bool = False
    contradicted_s: float = 0.0


class Pace:
    """One replica's verdict on its own links."""

    def __init__(self, *, membership: Membership, can_do_without_us: Callable[[list[Peer]], bool]) -> None:
        """
        Args:
            can_do_without_us: whether these peers could do all the work if this replica were excluded.
        """
        self._membership = membership
        self._can_do_without_us = can_do_without_us
        self._distant = _Level(condition=Condition.DISTANT, round_trip=0.05, recovery=2)
        self._slow = _Level(condition=Condition.SLOW, round_trip=0.35, recovery=10)

    def judge(self, passed_s: float) -> Condition:
        """The verdict, `passed_s` after the last one."""
        membership = self._membership
        membership.measure_pace()
        round_trip_s = membership.round_trip_s
        window_s = membership.settings.contact_window_s
        verdict = Condition.HEALTHY
        for level in (self._distant, self._slow):
            slack = HYSTERESIS if level.holds else 1
            is_slow = round_trip_s * slack >= level.round_trip * window_s
            is_slow = is_slow and self._is_outpaced(level, within_s=round_trip_s * slack / FASTER)
            level.contradicted_s = 0.0 if is_slow == level.holds else level.contradicted_s + passed_s
            is_needed = level.holds and not is_slow and not self._is_outpaced(level, within_s=math.inf)
            if is_needed or level.contradicted_s >= window_s * (level.recovery if level.holds else ONSET_WINDOWS):
                level.holds = is_slow
                level.contradicted_s = 0.0
            if level.holds:
                verdict |= level.condition
        return verdict

    def _is_outpaced(self, level: _Level, *, within_s: float) -> bool:
        """Whether a healthy majority reaches each other within this time, and the verdict would serve it."""
        membership = self._membership
        fast = [
            peer
            for peer in membership.member_peers()
            if 0 < peer.majority_round_trip_s <= within_s and not peer.condition & UNFIT
        ]
        if 2 * len(fast) <= len(membership.view.members):
            return False
        region = membership.me.traits.region
        if membership.kinds and region and all(peer.member.traits.region != region for peer in fast):
            return False  # it is far away on purpose, and must take over at once when the other region is lost
        return level is self._distant or self._can_do_without_us(fast)
