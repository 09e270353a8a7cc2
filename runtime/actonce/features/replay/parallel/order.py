"""Hands the outcomes of parallel operations to a handler one at a time, in the order in which they were recorded.

Suppose that a handler races steps A and B, and that B has won. A replay has both results at once, and A, which was
started first, would win. **A first run and its replay deliver outcomes by the same rule**, so `asyncio.as_completed`,
a race or a shared list sees the same in both.

An operation whose outcome is decided takes a *ticket*, and waits for its turn. The oldest ticket is delivered once:

- no short call to the engine is under way, which might end in an older ticket (`busy`);
- the handler has *settled*: its tasks have had time to react to the previous outcome (`settle`); and
- the ticket is *due*: it waits for no operation that the handler has yet to begin (`earliest_s`).

`features/steps/attempt.py` takes the tickets. A *moment* says when an outcome was recorded, and `NOW` is later than all
recorded ones. A *turn of the event loop* is one pass over its ready callbacks.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - counts the turns of the users' loop
import heapq
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from itertools import count

from actonce.core.blocks import contextmanager
from actonce.features.replay.recorded import NOW, Moment

SETTLE_TURNS = 12
"""Turns of the event loop after a delivery, in which the handler passes the news on and begins its next operations."""
SETTLE_S = 0.002
"""The same for a handler in a thread or in a worker process, whose progress is not visible from the loop."""


@dataclass(slots=True, order=True)
class Ticket:
    """The place of an operation whose outcome is decided."""

    moment: Moment
    """When the outcome was recorded, or `NOW` for a new one."""
    number: int
    """Orders the tickets with equal moments by their arrival."""
    is_alone: bool = field(compare=False)
    """Nothing runs beside it, so there is no news to pass on."""
    blocks_main_flow: bool = field(compare=False)
    """The handler's own task awaits the operation, and so can begin no other meanwhile."""
    since_s: float = field(compare=False)
    """When the ticket was taken, by the loop's clock."""
    ready: asyncio.Future[None] | None = field(default=None, compare=False)
    """What the operation awaits in `DeliveryOrder.turn`. None until it has to wait there."""
    is_over: bool = field(default=False, compare=False)
    """It was delivered or given up."""


class DeliveryOrder:
    """The deliveries of one attempt. Used on the handler loop."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        earliest_s: Callable[[Ticket], float],
        waiting: Callable[[], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        """
        Args:
            earliest_s: says until when an outcome waits for operations that the handler has not begun yet.
            waiting: wraps the time for which an outcome waits.
        """
        self._waiting = waiting
        self._earliest_s = earliest_s
        self._timer: asyncio.TimerHandle | None = None
        """Fires when the oldest ticket will be due."""
        self._loop = loop
        self.is_remote = False
        """The handler runs in a thread or in a worker process."""
        self._numbers = count()
        self._queue: list[Ticket] = []
        """A heap, with the oldest ticket first."""
        self._held: list[asyncio.Future[None]] = []
        """The operations that wait in `after_replays`."""
        self._busy = 0
        """How many `busy` blocks are open."""
        self._turns_left = 0
        """How many turns of the event loop remain until the handler has settled."""

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Deliver nothing during this short call to the engine, after which the handler may have an earlier place."""
        self._busy += 1
        try:
            yield
        finally:
            self._busy -= 1
            self.advance_soon()

    @contextmanager
    def ticket(self, moment: Moment, *, is_alone: bool, blocks_main_flow: bool) -> Iterator[Ticket]:
        """Hold the place of a recorded moment, or for `NOW` the next new one, until it is delivered or given up."""
        ticket = Ticket(moment, next(self._numbers), is_alone, blocks_main_flow, self._loop.time())
        heapq.heappush(self._queue, ticket)
        try:
            yield ticket
        finally:
            if not ticket.is_over:
                ticket.is_over = True
                self.advance_soon()

    async def turn(self, ticket: Ticket) -> None:
        """Return when the outcome may reach the handler."""
        is_quiet = not self._busy and not self._turns_left
        if self._head() is ticket and is_quiet and self._is_due(ticket):
            self._deliver(ticket)
            return
        ticket.ready = self._loop.create_future()
        self.advance_soon()
        with self._waiting():
            await ticket.ready

    async def after_replays(self) -> None:
        """Return when no recorded outcome is due.

        An operation waits here before it runs. So if it has lost a race, the handler gets the winner's outcome first,
        and cancels it.
        """
        if self._busy or self._turns_left or self.has_replays():
            released = self._loop.create_future()
            self._held.append(released)
            self.advance_soon()
            await released

    async def settled(self) -> None:
        """Return when the tasks that were started with this one have had time to begin their operations."""
        with self.busy():
            for _ in range(1 if self.is_remote else SETTLE_TURNS):
                await asyncio.sleep(SETTLE_S if self.is_remote else 0)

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
        """Return the oldest ticket that is not over."""
        while self._queue and self._queue[0].is_over:
            heapq.heappop(self._queue)
        return self._queue[0] if self._queue else None

    def has_replays(self, before: Moment = NOW) -> bool:
        """Whether a recorded outcome is on its way to the handler."""
        head = self._head()
        return head is not None and head.moment < before

    def _deliver(self, ticket: Ticket) -> None:
        """End a ticket, and let the handler settle if anything else is under way."""
        ticket.is_over = True
        if not ticket.is_alone or self._head() is not None or self._held:
            self.settle()

    def _is_due(self, ticket: Ticket) -> bool:
        """Return whether a ticket is due. If it is not, set the timer to look again."""
        if self._timer is not None:
            self._timer.cancel()
        left_s = self._earliest_s(ticket) - self._loop.time()
        if left_s > 0:
            self._timer = self._loop.call_later(max(left_s, SETTLE_S), self._advance)
            return False
        self._timer = None
        return True

    def advance_soon(self) -> None:
        """Deliver what has become due, in the next turn of the event loop."""
        if self._held or self._head() is not None:
            self._loop.call_soon(self._advance)

    def _advance(self) -> None:
        """Release the held operations if no recorded outcome is left, and deliver the oldest ticket if it is due."""
        if self._busy or self._turns_left:
            return
        if not self.has_replays():
            held = self._held
            self._held = []
            for released in held:
                if not released.done():
                    released.set_result(None)
        head = self._head()
        if head is None or head.ready is None:  # no operation waits for its turn at the front
            return
        if not head.ready.done() and self._is_due(head):
            head.ready.set_result(None)
            self._deliver(head)
