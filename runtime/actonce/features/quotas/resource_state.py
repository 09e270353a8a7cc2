"""One resource on one replica: its engine-side account, its handler-side permit pool, and its usage statistics."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

from actonce.features.quotas.demand import Need
from actonce.features.quotas.escrow import Account
from actonce.features.quotas.leases import ReplicationCheck
from actonce.features.quotas.pool import PermitPool, Pool
from actonce.model.quotas import ALARMS

RATE_OVER_S = 1.0
"""The period over which the arrival rate is averaged."""
AHEAD_S = 0.2
"""Permits are kept ready for the arrivals expected in this time."""
QUIET_GAPS = 3.0
"""Prefetching stops after this many average gaps (and at least `AHEAD_S`) without an arrival.

Peers can then make better use of the permits, and the average would take a second to decay.
"""
BUDGET_IDLE_S = 5.0
"""Permits of a budget that are open for so long without need are sealed, for a crash would count them as spent."""
WALL_JUMP_S = 60.0
"""A wall clock that jumps by more than this, against the suspend-aware clock, is not trusted at once."""
WALL_AHEAD_S = 3600.0
"""A forward jump is trusted after it has lasted this long.

The clock was then behind at startup (as after a flat battery), or the machine was paused. A backward jump is not
trusted until the next start.
"""


@dataclass(slots=True, eq=False)
class ResourceState:
    """The state of one resource on this replica. Times are on the replica's clock."""

    account: Account
    pool: Pool
    index: int
    interval_s: float
    """Between two transfers, at least."""
    witness: bool = False
    """No handler runs here."""
    excess: int = 0
    """Permits that exist beyond a lowered limit, if we are the one who takes them back."""
    give_at: float = -math.inf
    idle_give_at: float = -math.inf
    users: frozenset[str] = frozenset()
    """The holders that were present when `Quotas.share_with_newcomers` last looked."""
    idle_since: float = 0.0
    replication: ReplicationCheck | None = None
    """Whether a majority has what the account announced."""
    forfeits: int = 0
    """The pool is forgetting permits that were taken from us: what it returned before is not ours."""
    alarmed: tuple[int, int] = (0, 0)
    """(period, percent) of the last alarm."""
    _ends: tuple[int, float] = (-1, math.inf)
    """(period, unix time at which it ends)."""
    _quiet: bool = True
    _taken: int = 0
    _rate: float = 0.0
    _rated_at: float = 0.0

    @property
    def permits(self) -> PermitPool:
        return self.pool.permit_pools[self.index]

    @property
    def ahead(self) -> int:
        """Permits that arrivals of the next moment will take."""
        expected = 0.0 if self._quiet else self._rate * AHEAD_S
        resource = self.account.resource
        ahead = math.ceil(expected) if expected >= 0.05 else 0
        return min(ahead, resource.block) if resource.calendar else ahead

    @property
    def used(self) -> int:
        """Permits that come back with time alone: used here, or perhaps, before our start or by who gave them to us."""
        account = self.account
        return self.permits.busy_total + account.cold + account.late_known - account.late_settled

    @property
    def lack(self) -> int:
        """Permits that are waited for here and that nothing here will set free in a moment."""
        permits = self.permits
        account = self.account
        return max(0, permits.queued - permits.free - account.opening - max(0, account.sealed))

    @property
    def takes_part(self) -> bool:
        """Whether permits are of any use here."""
        return not self.witness or self.excess > 0

    @property
    def needs(self) -> Need:
        """The demand to report to peers."""
        permits = self.permits
        first = self.pool.first
        demand = permits.in_use + permits.queued + self.ahead + self.excess
        amount = first.amounts[self.index] if first is not None else 0
        turn = first.turn if first is not None and amount else 0
        if self.account.resource.calendar:
            return Need(demand + max(0, -permits.free), self.lack, amount, turn, spent=self.used)
        return Need(demand + self.used, self.lack, amount, turn)

    @property
    def need(self) -> int:
        """Permits that should be opened now."""
        return self.permits.queued + self.ahead - self.permits.free - self.account.opening

    def follow(self, now: float, wall: float) -> None:
        """When the calendar period ends; a wall clock may be corrected a little at any time."""
        account = self.account
        resource = self.account.resource
        if resource.calendar:
            period = resource.period(wall)
            if period != self._ends[0]:
                self._ends = period, resource.period_ends(wall)
            account.ends_at = now + self._ends[1] - wall if period >= account.period else math.inf
            if self.permits.period == account.period == period:
                self.permits.ends_at = account.ends_at

    def rate(self, now: float) -> None:
        """Follow how fast permits are taken."""
        taken = self.permits.taken
        passed = now - self._rated_at
        if taken != self._taken or self.permits.queued:
            self.idle_since = now
        if passed > 0:
            weight = 1 - math.exp(-passed / RATE_OVER_S)
            self._rate += ((taken - self._taken) / passed - self._rate) * weight
            self._taken = taken
            self._rated_at = now
        self._quiet = (now - self.idle_since) * max(0.0, self._rate) > QUIET_GAPS and now - self.idle_since > AHEAD_S

    def is_idle(self, now: float) -> bool:
        """Whether permits are open that nobody took for a whole window; of a budget, for a moment."""
        resource = self.account.resource
        over_s = BUDGET_IDLE_S if resource.calendar else max(resource.window_s, RATE_OVER_S)
        return self.permits.free > 0 and not self.permits.queued and now - self.idle_since > over_s

    def seal_free(self) -> None:
        """The pool is closed: what is free there is not in use, and nobody takes it any more."""
        count = min(self.permits.free, self.account.pooled)
        if count > 0 and not self.forfeits:
            self.account.returned(count)

    @property
    def spent(self) -> int:
        """Permits of all replicas that are used, or reserved, in the present calendar period, as far as known here."""
        account = self.account
        permits = self.permits
        state = self.account.state()
        shares = state.shares.values()
        others = sum(one.open for one in shares if one.holder != account.holder and one.period == account.period)
        # Of permits that came from somebody who may have used them, nobody knows more.
        late = sum(gift.late for gift in state.gifts.values()) - sum(one.late for one in shares)
        return others + max(0, late) + account.cold + permits.in_use + permits.busy_total

    @property
    def reached(self) -> int:
        """The highest percentage of `ALARMS` that a calendar budget has reached in this period; 0 for none."""
        resource = self.account.resource
        if not resource.calendar:
            return 0
        percent = 100 * self.spent // resource.limit
        return max((alarm for alarm in ALARMS if percent >= alarm), default=0)

    def alarm(self) -> str | None:
        """A warning, returned once for each percentage in `ALARMS` that a calendar budget reaches."""
        reached = self.reached
        period = self.account.period
        if not reached or (period, reached) <= self.alarmed:
            return None
        self.alarmed = (period, reached)
        return self.alarm_text(reached)

    def alarm_text(self, reached: int) -> str:
        """The text of that warning."""
        resource = self.account.resource
        return f"{resource.key}: {reached} % of the budget of this {resource.calendar} is used"


class SteadyWallClock:
    """A wall clock that ignores jumps unless they persist, so that a jump renews no budget."""

    def __init__(
        self, wall: Callable[[], float], now: Callable[[], float], tell_operator: Callable[[str], None]
    ) -> None:
        self._wall = wall
        self._now = now
        self._tell_operator = tell_operator
        self._last = wall()
        self._at = now()
        self._since = self._at
        """When it jumped last."""
        self.jumped_s = 0.0
        """By how much the wall clock is off from what it should show."""

    def read(self) -> float:
        """Unix seconds: what the wall clock shows, unless it jumped; then what it showed, and the time since."""
        now = self._now()
        told = self._wall()
        expected = self._last + now - self._at
        off_s = told - expected
        if abs(off_s - self.jumped_s) > WALL_JUMP_S:
            self._since = now
        if abs(off_s) <= WALL_JUMP_S or (off_s > 0 and now - self._since >= WALL_AHEAD_S):
            self.jumped_s = 0.0
        else:
            if not self.jumped_s:
                self._tell_operator(f"the wall clock jumped by {off_s:.0f} s: calendar budgets go on by the old one")
            self.jumped_s = off_s
            told = expected
        self._last = told
        self._at = now
        return told
