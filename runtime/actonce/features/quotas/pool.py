"""The handler-side permit pool, from which handlers acquire without calling the engine.

The engine durably reserves a block of permits and hands it over. Acquiring and releasing then involve only this object,
on the handler loop: no thread switch and no write. Everything here runs on that loop. The engine reads single numbers
from it (atomic in CPython, and only its policy depends on them).

Each permit is in exactly one place: free here, held by a handler, busy until its window has passed, or back with the
engine.
"""

from __future__ import annotations

import heapq
import math
from bisect import insort
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

import anyio

from actonce.features.quotas.division import Price
from actonce.model.quotas import QuotaSpec, Resource

GRAINS = 1000
"""Time steps per window. A permit is renewed up to one step late."""

COOL_KEPT_S = 60.0
"""What is known of a cool-down goes so long after its end."""

RECOVERY_PER_WINDOW = 0.1
"""For adaptive quotas: the fraction of the limit restored in each window without a refusal."""
FACTOR_MIN = 0.05


@dataclass(slots=True, eq=False)
class PermitPool:
    """The local permits of one resource."""

    resource: Resource
    clock_error: float
    free: int = 0
    """Below zero after an under-estimate, until as many have come back."""
    in_use: int = 0
    busy: dict[int, int] = field(default_factory=dict)
    """When permits are free again, in grains of the clock that counts suspend, or as a period -> how many."""
    busy_total: int = 0
    next_at: float = math.inf
    """The earliest of `busy`."""
    _heap: list[int] = field(default_factory=list)
    period: int = 0
    ends_at: float = math.inf
    """On our clock: when this period ends, which it does before the next one is on disk: meanwhile nothing is taken."""
    owed: int = 0
    """How many the engine has asked to have back."""
    queued: int = 0
    held: int = 0
    """This replica's permits as last reported by the engine, including unopened ones."""
    taken: int = 0
    """Ever."""
    largest: int = 0
    """The most units that one call has taken."""
    overshoot: int = 0
    """Used beyond an estimate, ever."""
    lost: int = 0
    """How many of `in_use` have been reclaimed by others."""

    @property
    def total(self) -> int:
        return self.free + self.in_use - self.lost + self.busy_total

    def clock(self, now: float) -> float:
        return float(self.period) if self.resource.calendar else now

    def again_at(self, now: float, flight_s: float) -> float:
        """When a permit is free whose use ended now, or ends within `flight_s`."""
        return self.resource.free_at(now + flight_s, self.clock_error, self.period, self.ends_at)

    @property
    def grain(self) -> float:
        """Uses that end together within this are kept as one: so that a month of them takes little memory."""
        return 1.0 if self.resource.calendar else self.resource.window_s / GRAINS

    def renew(self, now: float) -> None:
        """Take back what is free again."""
        clock = self.clock(now)
        grain = self.grain
        while self._heap and self._heap[0] * grain <= clock:
            count = self.busy.pop(heapq.heappop(self._heap))
            self.busy_total -= count
            self.free += count
        self.next_at = self._heap[0] * grain if self._heap else math.inf

    def forfeit(self) -> None:
        """Drop all permits. Those that handlers still use vanish as their calls end."""
        self.lost = self.in_use
        self.free = 0
        self.owed = 0
        self.busy.clear()
        self._heap.clear()
        self.busy_total = 0
        self.next_at = math.inf

    def spend(self, reserved: int, used: int, again_at: float) -> None:
        """A use is over."""
        self.in_use -= reserved
        lost = min(self.lost, reserved)
        self.lost = self.lost - lost
        reserved = reserved - lost
        used = max(0, used - lost)
        self.free += reserved - used
        self.overshoot += max(0, used - reserved)
        if used:
            grain = math.ceil(again_at / self.grain)
            if grain not in self.busy:
                heapq.heappush(self._heap, grain)
            self.busy[grain] = self.busy.get(grain, 0) + used
            self.busy_total += used
            self.next_at = self._heap[0] * self.grain


@dataclass(slots=True, eq=False)
class Waiter:
    """A handler queued for permits."""

    amounts: tuple[int, ...]
    scope: str
    turn: int = 0
    """Since when, by its priority: unix milliseconds, by the clock that all replicas share."""
    price: int = 1
    """`amounts` are the units that it asked for, times this."""
    granted: bool = False
    poke: anyio.Event = field(default_factory=anyio.Event)

    def wake(self) -> None:
        self.poke.set()
        self.poke = anyio.Event()


class Pool:
    """One quota, as seen by the handlers of one replica."""

    def __init__(
        self, spec: QuotaSpec, clock_error: float, now: Callable[[], float], tell: Callable[[Callable[[], None]], None]
    ) -> None:
        """
        Args:
            tell: runs a call on the engine soon.
        """
        self.spec = spec
        self._now = now
        self._tell = tell
        self.permit_pools = tuple(PermitPool(resource, clock_error) for resource in spec.resources)
        self.on_waiter: Callable[[], None] = lambda: None
        """Called on the engine thread when a call starts to wait."""
        self.on_returned: Callable[[int, int], None] = lambda index, count: None
        """Called on the engine with permits that it asked back."""
        self.price = Price()
        self.closed = False
        self.until = math.inf
        """On our clock: until when permits may be used here (`Leases.until`)."""
        self.ahead_s = 0.0
        """The replicas' shared clock minus ours, as last reported by the engine."""
        self.cool: dict[str, float] = {}
        """Scope -> until when nothing may be taken; "" is every scope."""
        self._factor = 1.0
        self._factor_at = 0.0
        self._queue: list[tuple[float, int, Waiter]] = []
        self._arrivals = 0

    # For handlers

    def cost(self, units: tuple[int, ...]) -> tuple[int, ...]:
        """The permits that a call needs now."""
        price = self.price.now
        return units if price == 1 else tuple(count * price for count in units)

    def take(self, amounts: tuple[int, ...], scope: str) -> bool:
        """All of them now, or none. Nobody overtakes those who wait."""
        now = self._now()
        self._renew(now)
        if self._queue or not self._fits(amounts, scope, now):
            return False
        self._hand_out(amounts)
        return True

    def enqueue(self, amounts: tuple[int, ...], scope: str, priority: int) -> Waiter:
        """Queue for permits. One priority level equals one window of waiting, so no waiter starves."""
        since = self._now() - priority * self.spec.window_s
        waiter = Waiter(amounts, scope, max(0, int((since + self.ahead_s) * 1000)), self.price.now)
        self._arrivals += 1
        insort(self._queue, (since, self._arrivals, waiter))
        for permits, amount in zip(self.permit_pools, amounts, strict=True):
            permits.queued += amount
        self._tell(self.on_waiter)
        self.serve()
        return waiter

    def withdraw(self, waiter: Waiter) -> None:
        """Remove a waiter from the queue, and return any permits it was granted meanwhile."""
        if waiter.granted:
            self.give_back(waiter.amounts)
            return
        self._queue = [row for row in self._queue if row[2] is not waiter]
        for permits, amount in zip(self.permit_pools, waiter.amounts, strict=True):
            permits.queued -= amount
        self.serve()

    def give_back(self, amounts: tuple[int, ...]) -> None:
        """Return permits that were certainly not used."""
        for permits, amount in zip(self.permit_pools, amounts, strict=True):
            permits.spend(amount, 0, 0.0)
        self.serve()

    def finish(self, amounts: tuple[int, ...], used: tuple[int, ...], *, answered: bool) -> None:
        """A use is over; if there was no answer, what was sent may still arrive for `flight_s`."""
        now = self._now()
        for permits, amount, spent in zip(self.permit_pools, amounts, used, strict=True):
            permits.spend(amount, spent, permits.again_at(now, 0.0 if answered else self.spec.flight_s))
        self.serve()

    def serve(self) -> None:
        """Grant permits from the head of the queue to each waiter whose whole request fits."""
        now = self._now()
        self._renew(now)
        left = []
        blocked = False
        for row in self._queue:
            waiter = row[2]
            if not blocked and self._fits(waiter.amounts, waiter.scope, now):
                waiter.granted = True
                for permits, amount in zip(self.permit_pools, waiter.amounts, strict=True):
                    permits.queued -= amount
                self._hand_out(waiter.amounts)
                waiter.wake()
            else:
                # Behind a cool-down of one scope others may pass; behind a lack of permits nobody may.
                blocked = blocked or self._cool_until(waiter.scope) <= now
                left.append(row)
        self._queue = left
        if left:
            left[0][2].wake()  # it watches the clock for all: what it waits for may come earlier now

    @property
    def first(self) -> Waiter | None:
        """The first queued waiter that lacks permits. Safe on any thread."""
        now = self._now()
        return next((waiter for _, _, waiter in self._queue if self._cool_until(waiter.scope) <= now), None)

    def heads(self, waiter: Waiter) -> bool:
        """Whether this waiter is at the head of the queue."""
        return bool(self._queue) and self._queue[0][2] is waiter

    def next_change(self) -> float:
        """When, on our clock, time alone may let somebody through; infinity for never."""
        now = self._now()
        times = [at for at in self.cool.values() if at > now]
        times += [permits.next_at for permits in self.permit_pools if not permits.resource.calendar]
        if self.factor(now) < 1.0:
            times.append(now + self.spec.window_s / 20)
        return min(times, default=math.inf)

    def lacks_budget(self, amounts: tuple[int, ...], scope: str) -> bool:
        """Whether this request waits for a budget's permits, and not for a pause, a lease or a shutdown."""
        now = self._now()
        if self.closed or now >= self.until or self._cool_until(scope) > now:
            return False
        rows = zip(self.permit_pools, amounts, strict=True)
        return any(permits.resource.calendar and permits.free < amount for permits, amount in rows)

    def reason(self, amounts: tuple[int, ...], scope: str) -> str:
        """The wait reason for this request. Safe on any thread."""
        now = self._now()
        if now >= self.until:
            return "this replica was out of touch with a majority of the roster, which may take its rights"
        if self._cool_until(scope) > now:
            return "the provider asked for a pause"
        for permits, amount in zip(self.permit_pools, amounts, strict=True):
            if amount and now >= permits.ends_at:
                return f"the budget's next {permits.resource.calendar} was about to begin"
            price = self.price.now
            unit, total = permits.resource.unit, permits.total // price
            if permits.total < amount:
                limit = permits.resource.limit // price
                return f"this replica had {total} of the {limit} {unit} ready, and asks for more"
            if permits.free < amount:
                used = (permits.in_use + permits.busy_total) // price
                return f"{used} of the {total} {unit} that this replica has reserved were in use"
        if self._queue:
            return f"{len(self._queue)} others waited before it"
        return "the limit is lowered since the provider complained"

    # Engine requests, run on the handler loop

    def add(self, index: int, count: int) -> None:
        """Permits of resource `index` that are reserved durably, and free."""
        self.permit_pools[index].free += count
        self.serve()

    def take_back(self, index: int, count: int) -> None:
        """Return so many as they become free, before anybody else gets them."""
        self.permit_pools[index].owed = count
        self.serve()

    def seal(self, index: int, count: int) -> None:
        """Return up to so many that are free now, but for those that somebody waits for."""
        self.serve()
        permits = self.permit_pools[index]
        count = min(count, permits.free - permits.queued)
        if count > 0:
            permits.free -= count
            self._tell(lambda: self.on_returned(index, count))

    def reprice(self, price: Price) -> None:
        """The cell's share has changed, also for the calls that wait. Each of them checks that it can still fit."""
        self.price = price
        for _, _, waiter in self._queue:
            before = waiter.amounts
            waiter.amounts = self.cost(tuple(amount // waiter.price for amount in before))
            waiter.price = price.now
            for permits, old, new in zip(self.permit_pools, before, waiter.amounts, strict=True):
                permits.queued += new - old
            waiter.wake()
        self.serve()

    def advance(self, index: int, period: int, ends_at: float) -> None:
        """A new calendar period has begun."""
        self.permit_pools[index].period = period
        self.permit_pools[index].ends_at = ends_at
        self.serve()

    def forfeit(self, index: int) -> None:
        """Drop a resource's permits, which a majority has reclaimed."""
        self.permit_pools[index].forfeit()

    def pause(self, scope: str, until: float) -> None:
        """Obey a cool-down."""
        if scope not in self.cool:  # scopes may be as many as customers
            ended = self._now() - COOL_KEPT_S
            self.cool = {one: at for one, at in self.cool.items() if at > ended}
        self.cool[scope] = max(until, self.cool.get(scope, -math.inf))
        self._poke()

    def slow(self, factor: float, at: float) -> None:
        """Use only this fraction of the limit from time `at`, when the provider refused a call, and recover
        gradually.
        """
        if at >= self._factor_at:
            self._factor = max(FACTOR_MIN, factor)
            self._factor_at = at
            self._poke()

    def factor(self, now: float) -> float:
        """Which part of the limit is used now."""
        grown = (now - self._factor_at) / self.spec.window_s * RECOVERY_PER_WINDOW
        return min(1.0, self._factor + max(0.0, grown)) if self._factor < 1.0 else 1.0

    @property
    def waiting(self) -> int:
        """The number of queued handlers."""
        return len(self._queue)

    def close(self) -> None:
        """Stop granting permits, because they are being transferred or the replica has ended.

        Waiters keep waiting until the shutdown ends them; the task's next owner queues again. Safe on any thread and
        effective at once, because handlers may keep the handler loop busy.
        """
        self.closed = True

    # Internals

    def _poke(self) -> None:
        if self._queue:
            self._queue[0][2].wake()

    def _renew(self, now: float) -> None:
        for index, permits in enumerate(self.permit_pools):
            if permits.busy:
                permits.renew(now)
            if permits.owed and permits.free > 0:
                self._return(index, permits, min(permits.owed, permits.free))

    def _return(self, index: int, permits: PermitPool, count: int) -> None:
        permits.owed -= count
        permits.free -= count
        self._tell(lambda: self.on_returned(index, count))

    def _fits(self, amounts: Iterable[int], scope: str, now: float) -> bool:
        if self.closed or now >= self.until or self._cool_until(scope) > now:
            return False
        factor = self.factor(now) if self._factor < 1.0 else 1.0
        for permits, amount in zip(self.permit_pools, amounts, strict=True):
            if permits.free < amount or (amount and now >= permits.ends_at):  # who asks for none waits for a debt, too
                return False
            used = permits.in_use + permits.busy_total
            slowed = factor < 1.0 and not permits.resource.calendar  # a budget says how much, not how fast
            if slowed and used and used + amount > factor * max(permits.held, permits.total):
                return False
        return True

    def _cool_until(self, scope: str) -> float:
        if not self.cool:
            return -math.inf
        until = self.cool.get("", -math.inf)
        return max(until, self.cool.get(scope, -math.inf)) if scope else until

    def _hand_out(self, amounts: tuple[int, ...]) -> None:
        for permits, amount in zip(self.permit_pools, amounts, strict=True):
            permits.free -= amount
            permits.in_use += amount
            permits.taken += amount
            if amount > permits.largest * self.price.now:
                permits.largest = amount // self.price.now
