"""The engine's account of the permits that one replica holds for one resource.

held  =  sealed  +  open  +  late

*Sealed* permits are certainly unused and can be transferred, even right after a crash. *Open* permits are reserved for
the pool, which hands them out without telling the engine, so after a crash each counts as used at that moment. The open
count is on disk before the pool gets them, and falls only when the pool returns permits unused. *Late* permits came
from a replica that left while they were in use; they become sealed after a full window.

Why no window exceeds the limit: a permit is one token with one owner. The owner reuses it no earlier than one window
after the response to its last use (after a crash: one window plus the longest request flight after the restart). It
transfers it only unused or marked late, and the transfer is on its disk before the receiver can learn of it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from actonce.model.quotas import Resource
from actonce_crdt import NOBODY, Gift, QuotaState, Record, Share, stamp_wall_s

CLOCKS_DIFFER_S = 120.0
"""The largest assumed difference between two replicas' wall clocks."""
ENDING_LEASE_S = 1e10
"""The lease of a holder whose program no longer has one. It drops the lease once a majority knows this value."""


@dataclass(slots=True)
class Account:
    """The permit account of one resource. Only the engine thread changes it."""

    resource: Resource
    holder: str
    state: Callable[[], QuotaState]
    """What the document says of this resource now."""
    write: Callable[[Record], int]
    stamp: Callable[[], int]
    author: str
    clock_error: float
    flight_s: float
    open: int = 0
    """As last written."""
    pooled: int = 0
    """Handed over to the pool."""
    opening: int = 0
    """On their way to the disk."""
    cold: int = 0
    """Open at a crash: not usable until `cold_until`."""
    cold_until: float = 0.0
    period: int = 0
    """Never goes back, whatever the clock says."""
    ends_at: float = math.inf
    """On our clock: when this period ends, as far as the wall clock can tell."""
    received_known: int = 0
    late_known: int = 0
    late_settled: int = 0
    late: list[tuple[float, int]] = field(default_factory=list)
    """(when they are sealed, how many)."""
    lease_s: float = 0.0
    """Lease length: a majority may reclaim these permits this long after our last contact with it; 0 for never.

    It is recorded in our `Share`, so that a holder without a lease is never treated as leased.
    """
    is_lease_known: bool = True
    """Whether a majority has the lease of this process. Until then it may go by the shorter one of an earlier process,
    so no permit is used."""
    away: int = 0
    """The announced upper bound on our total outgoing transfers."""
    asked: int = 0
    """The clock of an announcement that perhaps no majority has yet; 0 for none."""
    taken_known: int = 0
    """Permits that a majority reclaimed from us."""
    given: int = 0
    """Transfers made, permits given, and received, since the start."""
    transfers: int = 0
    _seq: int = 0

    # Queries

    @property
    def held(self) -> int:
        return self.state().held(self.holder)

    @property
    def sealed(self) -> int:
        return self.held - self.open - (self.late_known - self.late_settled)

    @property
    def leased(self) -> bool:
        """What is given away is announced first."""
        return self.lease_s > 0

    @property
    def allowance(self) -> int:
        """How many may be given away now."""
        if not self.leased:
            return self.held
        return 0 if self.asked else max(0, self.away - self.state().given(self.holder))

    def again_at(self, now: float) -> float:
        """When permits are free that may be in use now, by somebody who cannot be asked."""
        return self.resource.free_at(now + self.flight_s, self.clock_error, self.period, self.ends_at)

    def clock(self, now: float) -> float:
        return float(self.period) if self.resource.calendar else now

    # From the journal

    def recover(self, now: float, period: int, earlier: int) -> None:
        """After a start: whatever was open counts as used this moment, and in this period too if the last one ended
        less than a flight ago: `earlier` is the period of that time."""
        share = self.state().shares.get(self.holder)
        self.period = period
        if share is not None:
            self._seq = share.seq
            self.late_settled = share.late
            # Days, weeks and months have numbers far apart: one of another unit, declared before, tells us no period.
            last = share.period if period / 2 <= share.period <= period * 2 else period
            self.period = max(period, last)
            if last >= earlier:
                self.open = self.cold = min(share.open, max(0, self.held))
            self.away = self.state().given(self.holder)  # what was announced before may be known to nobody
            if share.lease_ms and not self.leased:
                self.lease_s = ENDING_LEASE_S
        if self.leased:
            self.is_lease_known = False
            self.asked = self._write_share()
        self.taken_known = self.state().taken(self.holder)
        self.cold_until = self.again_at(now)
        self.scan(now)

    def scan(self, now: float) -> bool:
        """Something came for this resource: permits that are still in use elsewhere are noted. Whether permits came."""
        late = self.state().late(self.holder)
        if late > self.late_known:
            count = late - max(self.late_known, self.late_settled)
            self.late_known = late
            if count > 0 and self._came_before():
                self.late_settled += count
                self._write_share()
            elif count > 0:
                self.late.append((self.again_at(now), count))
        received = self.state().received(self.holder)
        known = self.received_known
        self.received_known = received
        return received > known

    def _came_before(self) -> bool:
        """Whether all that was given to us while in use was so in an earlier calendar period: we were away since."""
        if not self.resource.calendar:
            return False
        gifts = self.state().gifts.items()
        last = max(gift.stamp for (_, to), gift in gifts if to == self.holder and gift.late)
        used_by = stamp_wall_s(last) + self.flight_s + CLOCKS_DIFFER_S
        return self.resource.period(used_by) < self.period

    # Time

    def pass_time(self, now: float, period: int) -> int:
        """What the clock brings. Returns how many permits may be handed to the pool again."""
        if self.resource.calendar and period > self.period:
            self.period = period
        clock = self.clock(now)
        ready = 0
        if self.cold and self.cold_until <= clock:
            ready = self.cold
            self.cold = 0
            self.pooled += ready
        while self.late and self.late[0][0] <= clock:
            self.late_settled += self.late.pop(0)[1]
        return ready

    # Transfers

    def reserve(self, need: int) -> int:
        """Open so many sealed permits, and a block at least. Once that is on disk the caller hands them to the pool.

        Blocks start small and double, because a crash uses up all that is open.
        """
        block = min(self.resource.block, max(self.resource.first_block, self.open - self.cold))
        count = min(self.sealed, max(need, block))
        if count > 0:
            self.open += count
            self.opening += count
            self._write_share()
        return max(0, count)

    def reserved(self, count: int) -> None:
        """It is on disk."""
        self.opening -= count
        self.pooled += count

    def returned(self, count: int) -> None:
        """The pool gave unused permits back."""
        self.pooled -= count
        self.open -= count
        self._write_share()

    def give(self, to: str, count: int) -> None:
        """Sealed permits go to another holder, who may use them at once."""
        assert 0 < count <= self.sealed
        self._gift(to, count, late=0)

    def give_late(self, to: str, count: int) -> None:
        """Permits that may be in use here go to another holder, who waits a window. Nothing here may use them again.

        Late ones that are passed on are late there, and here no more: else they would count in both places, for ever.
        """
        opened = min(self.open, count)
        self.open -= opened
        self.late_settled += min(count - opened, self.late_known - self.late_settled)
        self._write_share()
        self._gift(to, count, late=count)

    def empty(self) -> None:
        """The pool is closed, and everything given away."""
        self.pooled = self.opening = self.cold = 0

    def found(self, spent: int = 0) -> None:
        """Create this resource's permits, or the extra ones that a raised limit allows. Only the founder does this.

        Args:
            spent: so many of them count as used at this moment.
        """
        state = self.state()
        missing = self.resource.limit - (state.founded - state.destroyed)
        if missing > 0:
            self._gift(self.holder, missing, late=min(spent, missing))

    def excess(self) -> int:
        """Permits beyond a limit that was lowered."""
        state = self.state()
        return max(0, state.founded - state.destroyed - self.resource.limit)

    def destroy(self, count: int) -> None:
        """Sealed permits cease to exist."""
        self._gift(NOBODY, count, late=0)

    def announce(self, count: int) -> None:
        """So many more permits may be given away, once a majority knows (`Leases.is_kept`)."""
        self.away = self.state().given(self.holder) + count
        self.asked = self._write_share()

    def share_is_kept(self) -> None:
        """A majority has the share that we last announced, with its lease and its transfers."""
        self.asked = 0
        self.is_lease_known = True
        if self.lease_s == ENDING_LEASE_S:
            self.lease_s = 0.0
            self._write_share()

    def forfeit(self, now: float) -> bool:
        """Whether a majority has reclaimed our permits since the last check.

        If so, the remainder counts as used now, and the pool must drop everything it holds.
        """
        taken = self.state().taken(self.holder)
        if taken == self.taken_known:
            return False
        self.taken_known = taken
        self.late_settled = self.late_known
        self.late = []
        self.pooled = self.opening = 0
        self.open = self.cold = max(0, self.held)
        self.cold_until = self.again_at(now)
        self._write_share()
        return True

    def _gift(self, to: str, count: int, *, late: int) -> None:
        before = self.state().gifts.get((self.holder, to))
        total, late_total = (before.total, before.late) if before is not None else (0, 0)
        self.transfers += to != self.holder
        self.given += count if to != self.holder else 0
        key = self.resource.key
        self.write(Gift(key, self.stamp(), self.author, self.holder, to, total + count, late_total + late))

    def _write_share(self) -> int:
        self._seq += 1
        share = Share(
            key=self.resource.key,
            stamp=self.stamp(),
            author=self.author,
            holder=self.holder,
            seq=self._seq,
            open=self.open,
            late=self.late_settled,
            period=self.period,
            away=self.away,
            lease_ms=self._lease_ms,
        )
        return self.write(share)

    @property
    def _lease_ms(self) -> int:
        return math.floor(self.lease_s * 1000)


def gone(state: QuotaState, present: Iterable[str]) -> dict[str, int]:
    """Holder -> stranded permits, for holders that are not `present`.

    They become usable when the holder returns with its journal or, if the quota sets `reclaim`, when a majority
    reclaims them (`leases`).
    """
    here = set(present)
    return {holder: count for holder, count in state.balances.items() if count > 0 and holder not in here}
