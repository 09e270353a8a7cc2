"""Bounds the time that one kind of work takes in a turn of the event loop.

asyncio runs everything that is ready before it reads a socket again. With thousands of clients, one turn would outlast
the failure detection of the peers that share the loop.
"""

import asyncio  # noqa: TID251 - counts the turns of the real loop
import heapq
import itertools

__all__ = ["Pacer"]

TURN_S = 0.005
WAKES_PER_TURN = 32
UNTIMED_MAX = 32
"""Calls of `try_pass` before the clock starts. Starting it costs an otherwise idle loop one more turn."""


class Pacer:
    """Lets tasks pass for `TURN_S` in each turn, and queues the others in order of arrival."""

    def __init__(self) -> None:
        self._tickets = itertools.count()
        self._queue: list[tuple[int, asyncio.Future[None]]] = []
        self._turn_ends: float | None = None
        self._is_scheduled = False
        self._untimed = 0

    def try_pass(self) -> bool:
        """Whether a caller that cannot wait may do a small piece of work now."""
        if self._queue:
            return False
        self._untimed += 1
        return self._untimed <= UNTIMED_MAX or self._has_time(asyncio.get_running_loop())

    async def wait(self) -> None:
        """Return when the caller may do a piece of work. While there is time, that is without suspending."""
        loop = asyncio.get_running_loop()
        if not self._queue and self._has_time(loop):
            return
        ticket = next(self._tickets)
        while True:
            woken = loop.create_future()
            heapq.heappush(self._queue, (ticket, woken))
            await woken
            if self._has_time(loop):
                return

    def _has_time(self, loop: asyncio.AbstractEventLoop) -> bool:
        if self._turn_ends is not None:
            return loop.time() < self._turn_ends
        self._turn_ends = loop.time() + TURN_S
        if not self._is_scheduled:
            self._is_scheduled = True
            loop.call_soon(self._next_turn)
        return True

    def _next_turn(self) -> None:
        self._turn_ends = None
        self._untimed = 0
        self._is_scheduled = bool(self._queue)
        for _ in range(min(len(self._queue), WAKES_PER_TURN)):
            _, woken = heapq.heappop(self._queue)
            if not woken.cancelled():
                woken.set_result(None)
        if self._is_scheduled:
            asyncio.get_running_loop().call_soon(self._next_turn)
