"""Bounds the memory of all HTTP requests in flight: their bodies, the values that they load, and their responses.

Requests share a pool, of which a user may hold as much as stays free. So one user takes about half, and however many
users hold large amounts, a smaller amount still fits. This is the dynamic threshold of a switch's shared buffer.

A request that does not fit waits for the pool, or for an *overdraft*, with which it takes whatever it needs outside the
pool. So a request of any size is answered, and requests that each hold a part cannot wait for each other for ever.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass, field, replace

import anyio

from actonce.core.settings import INLINE_BYTES_LIMIT, MIB
from actonce.server.http.responses import Refused
from actonce_transports import HttpRequest, HttpResponse

BODY_COPIES = 3
"""A body is held as received, parsed and packed."""
PASSING_COPIES = 5
"""More at the peak, while a chat's payload, which has its new files twice, is repacked for its digest."""
READ_COPIES = 4
"""A loaded value is held as stored, unpacked, and encoded as text and as bytes."""
UNCOUNTED_BYTES = 128 << 10
"""A request that needs no more never waits."""
MODEST_BYTES = 2 * MIB
MODEST_SHARE = 1.25
"""For a modest request, a user may hold this many times what stays free. So it passes that user's large requests."""
OVERDRAFTS = 2
"""At once, and each for another user."""
WAIT_S = 30.0
"""Proxies commonly wait 60 s for a response."""
EXHAUSTED = "too many large requests are under way here (--max-request-memory): ask again in a while"


def body_cost(size: int) -> int:
    """The peak memory of a request with such a body. Small ones are worked on one at a time, on the event loop."""
    return size * BODY_COPIES + max(0, size - INLINE_BYTES_LIMIT) * PASSING_COPIES


@dataclass(slots=True, eq=False)
class _Demand:
    reservation: Reservation
    amount: int
    may_overdraw: bool
    granted: anyio.Event = field(default_factory=anyio.Event)


class Budget:
    """The memory of one replica's requests. Use it on the engine thread."""

    def __init__(self, pool_bytes: int) -> None:
        self.pool_bytes = pool_bytes
        self.assured_bytes = int(pool_bytes / (1 + MODEST_SHARE) / 2)
        """What fits into the pool whatever one other user holds."""
        self.free_bytes = pool_bytes
        self._by_user = Counter[str]()
        self._pooled: dict[Reservation, int] = {}
        self._overdrafts: dict[str, Reservation] = {}
        self._waiting: list[_Demand] = []

    def has_overdraft(self, reservation: Reservation) -> bool:
        """Whether a reservation holds one of the few overdrafts."""
        return self._overdrafts.get(reservation.user) is reservation

    def try_resize(self, reservation: Reservation, size: int, *, may_overdraw: bool = True) -> bool:
        """Give a reservation this size if that is possible now. A smaller size always is."""
        is_smaller = size < reservation.size
        if size <= UNCOUNTED_BYTES and reservation.size <= UNCOUNTED_BYTES:
            reservation.size = size
            return True
        had_overdraft = self.has_overdraft(reservation)
        if not self._place(reservation, size, may_overdraw=may_overdraw):
            return False
        if is_smaller or had_overdraft != self.has_overdraft(reservation):
            self._serve_waiting()
        return True

    async def grow(self, reservation: Reservation, amount: int, *, may_overdraw: bool, limit_s: float | None) -> None:
        """Add to a reservation as soon as that is possible.

        Raises:
            Refused: 503 after the time limit.
        """
        if self.try_resize(reservation, reservation.size + amount, may_overdraw=may_overdraw):
            return
        demand = _Demand(reservation, amount, may_overdraw)
        self._waiting.append(demand)
        try:
            with anyio.move_on_after(limit_s):
                await demand.granted.wait()
        finally:
            if not demand.granted.is_set():
                self._waiting.remove(demand)
        if not demand.granted.is_set():
            raise Refused(503, EXHAUSTED, {"retry-after": "1"})

    def close(self, reservation: Reservation) -> None:
        """Release a reservation. It gets nothing more, though a wait of its request may not have ended yet."""
        reservation.is_closed = True
        self.try_resize(reservation, 0)

    def _place(self, reservation: Reservation, size: int, *, may_overdraw: bool) -> bool:
        user = reservation.user
        has_overdraft = self.has_overdraft(reservation)
        counted = size if size > UNCOUNTED_BYTES else 0
        more = counted - self._pooled.get(reservation, 0)
        share = (self.free_bytes - more) * (MODEST_SHARE if size <= MODEST_BYTES else 1)
        if more <= 0 or self._by_user[user] + more <= share:
            self._count(reservation, counted)
            if has_overdraft:
                del self._overdrafts[user]
        elif not has_overdraft:
            if not may_overdraw or user in self._overdrafts or len(self._overdrafts) >= OVERDRAFTS:
                return False
            self._count(reservation, 0)
            self._overdrafts[user] = reservation
        reservation.size = size
        return True

    def _count(self, reservation: Reservation, size: int) -> None:
        more = size - self._pooled.pop(reservation, 0)
        if size:
            self._pooled[reservation] = size
        self.free_bytes -= more
        self._by_user[reservation.user] += more
        if not self._by_user[reservation.user]:
            del self._by_user[reservation.user]

    def _serve_waiting(self) -> None:
        """Grant what fits, oldest first. An overdraft frees its part of the pool, so it goes on until nothing does."""
        while granted := [demand for demand in self._waiting if self._grant(demand)]:
            self._waiting = [demand for demand in self._waiting if demand not in granted]

    def _grant(self, demand: _Demand) -> bool:
        reservation = demand.reservation
        size = reservation.size + demand.amount
        if not reservation.is_closed and self._place(reservation, size, may_overdraw=demand.may_overdraw):
            demand.granted.set()
        return demand.granted.is_set()


class Reservation:
    """The part of the budget that one request holds, from its head to the last byte of its response."""

    def __init__(self, budget: Budget, user: str = "") -> None:
        self.budget = budget
        self.user = user
        """Whose share it counts against. Set it before anything is taken."""
        self.size = 0
        self.is_closed = False
        self._limit_s: float | None = WAIT_S

    async def take(self, amount: int, *, may_overdraw: bool = True) -> None:
        """Wait until the request may use so much more. Raises as `Budget.grow`."""
        await self.budget.grow(self, amount, may_overdraw=may_overdraw, limit_s=self._limit_s)

    async def resize(self, size: int) -> None:
        """Wait until the request may use so much in all. Raises as `Budget.grow`."""
        await self.take(size - self.size)

    def shrink(self, size: int) -> None:
        """Release all beyond this size."""
        if size < self.size:
            self.budget.try_resize(self, size)

    def close(self) -> None:
        """Release everything. It may be called again."""
        self.budget.close(self)

    async def until_sent(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        """The response. What it needs stays reserved until the client has it, and the rest is released now."""
        if response.stream is None:
            self.shrink(len(request.body) + len(response.body))
            request.after_answer(self.close)
            return response
        parts = self._while_streaming(response.stream)
        await anext(parts)  # a generator that is closed before it has begun releases nothing
        return replace(response, stream=parts)

    async def _while_streaming(self, parts: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
        """About half of the copies last as long as the answer: the body, and the payload of the turn that it starts."""
        kept = self.size // 2
        self._limit_s = None  # it is too late for a 503, and the client can leave
        try:
            async with aclosing(parts):
                self.shrink(kept)
                yield b""
                async for part in parts:
                    yield part
                    self.shrink(kept)
        finally:
            self.close()
