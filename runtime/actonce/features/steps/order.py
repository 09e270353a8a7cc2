"""Hands the outcomes of parallel operations to a handler one at a time, in the order in which they were recorded.

A first run and its replay follow the same rule, so `asyncio.as_completed`, a race or a shared list sees the same in
both. Only operations that the handler has begun are ordered: nothing waits for one that may not come.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count

from actonce.features.steps.recorded import NOW, Moment

SETTLE_TURNS = 12
"""Turns of the event loop after a delivery, in which the handler passes the news on and begins its next operations."""
SETTLE_S = 0.002
"""The same for a handler in a thread or in a worker process, whose progress is not visible from the loop."""


@dataclass(slots=True, order=True)
class Ticket:
    """The place of an operation whose outcome is decided."""

    moment: Moment
    number: int
    is_alone: bool = field(compare=False)
    """Nothing runs beside it, so there is no news to pass on."""
    ready: asyncio.Future[None] | None = field(default=None, compare=False)
    is_over: bool = field(default=False, compare=False)


class DeliveryOrder:
    """The deliveries of one attempt. Used on the handler loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.is_remote = False
        """The handler runs in a thread or in a worker process."""
        self._numbers = count()
        self._queue: list[Ticket] = []
        self._held: list[asyncio.Future[None]] = []
        self._busy = 0
        self._turns_left = 0

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Deliver nothing during this short call to the engine, after which the handler may have an earlier place."""
        self._busy += 1
        try:
            yield
        finally:
            self._busy -= 1
            self._advance_soon()

    @contextmanager
    def ticket(self, moment: Moment | None, *, is_alone: bool) -> Iterator[Ticket]:
        """Hold the place of a recorded moment, or for None the next new one, until it is delivered or given up."""
        ticket = Ticket(NOW if moment is None else moment, next(self._numbers), is_alone)
        heapq.heappush(self._queue, ticket)
        try:
            yield ticket
        finally:
            if not ticket.is_over:
                ticket.is_over = True
                self._advance_soon()

    async def turn(self, ticket: Ticket) -> None:
        """Return when the outcome may reach the handler."""
        if self._head() is ticket and not self._busy and not self._turns_left:
            self._deliver(ticket)
            return
        ticket.ready = self._loop.create_future()
        self._advance_soon()
        await ticket.ready

    async def after_replays(self) -> None:
        """Return when no recorded outcome is due. An operation that lost a race is cancelled before it runs again."""
        if self._busy or self._turns_left or self._has_replays():
            released = self._loop.create_future()
            self._held.append(released)
            self._advance_soon()
            await released

    def settle(self) -> None:
        """Deliver nothing until the handler's other tasks have had time to react."""
        was_settling = self._turns_left > 0
        self._turns_left = 1 if self.is_remote else SETTLE_TURNS
        if not was_settling:
            if self.is_remote:
                self._loop.call_later(SETTLE_S, self._count_turn)
            else:
                self._loop.call_soon(self._count_turn)

    def _count_turn(self) -> None:
        self._turns_left -= 1
        if self._turns_left:
            self._loop.call_soon(self._count_turn)
        else:
            self._advance()

    def _head(self) -> Ticket | None:
        while self._queue and self._queue[0].is_over:
            heapq.heappop(self._queue)
        return self._queue[0] if self._queue else None

    def _has_replays(self) -> bool:
        head = self._head()
        return head is not None and head.moment < NOW

    def _deliver(self, ticket: Ticket) -> None:
        ticket.is_over = True
        if not ticket.is_alone or self._head() is not None or self._held:
            self.settle()

    def _advance_soon(self) -> None:
        if self._held or self._head() is not None:
            self._loop.call_soon(self._advance)

    def _advance(self) -> None:
        if self._busy or self._turns_left:
            return
        if not self._has_replays():
            held = self._held
            self._held = []
            for released in held:
                if not released.done():
                    released.set_result(None)
        head = self._head()
        if head is not None and head.ready is not None and not head.ready.done():
            head.ready.set_result(None)
            self._deliver(head)
