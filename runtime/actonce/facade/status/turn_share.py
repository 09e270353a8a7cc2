"""Shares each turn of the engine's loop among all requests that read, or that work through many rows.

Steps bound what one request does in a turn. But a thousand requests would each take their steps in the same turn, and
the heartbeats would wait for all of them. So a request asks for admission before each piece of work. A turn admits
requests for a limited time, and only so many, since simulated time stands still. The rest wait, and keep their order.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - counts the turns of the engine's asyncio loop
from collections.abc import Callable
from itertools import islice
from weakref import WeakKeyDictionary

TURN_S = 0.025
"""How long after its first admission a turn admits further requests."""
ADMISSIONS_MAX = 64


class _Share:
    """What the current turn of one loop has admitted, and who waits for a later one."""

    def __init__(self) -> None:
        self._admitted = 0
        self._ends_at = 0.0
        self._waiting: dict[object, asyncio.Future[None]] = {}
        """A ticket for each waiting request, oldest first, and the future that wakes it."""

    async def admit(self, loop: asyncio.AbstractEventLoop) -> None:
        if not self._waiting and self._try_admit(loop):
            return
        ticket = object()
        try:
            while True:
                self._waiting[ticket] = loop.create_future()  # a known ticket keeps its place
                if not self._admitted:  # else `_next_turn` is scheduled already
                    self._wake()
                await self._waiting[ticket]
                if self._try_admit(loop):
                    return
        finally:
            del self._waiting[ticket]
            if not self._admitted:  # it was cancelled, perhaps as the only one that was woken
                self._wake()

    def _try_admit(self, loop: asyncio.AbstractEventLoop) -> bool:
        if not self._admitted:
            self._ends_at = loop.time() + TURN_S
            loop.call_soon(self._next_turn)
        elif self._admitted >= ADMISSIONS_MAX or loop.time() >= self._ends_at:
            return False
        self._admitted += 1
        return True

    def _next_turn(self) -> None:
        self._admitted = 0
        if self._waiting:
            self._wake()

    def _wake(self) -> None:
        """Let as many of the oldest try again as a turn can admit."""
        for woken in islice(self._waiting.values(), ADMISSIONS_MAX):
            if not woken.done():
                woken.set_result(None)


_shares = WeakKeyDictionary[asyncio.AbstractEventLoop, _Share]()


def loop_clock() -> Callable[[], float]:
    """The clock by which a request cuts a piece of work short."""
    return asyncio.get_running_loop().time


async def admission() -> None:
    """Wait until a turn has room for one more piece of work. That is at once, unless many requests compete."""
    loop = asyncio.get_running_loop()
    share = _shares.get(loop)
    if share is None:
        share = _shares[loop] = _Share()
    await share.admit(loop)


async def give_way() -> None:
    """Between two pieces of work: let the loop turn, and wait for admission."""
    await asyncio.sleep(0)
    await admission()
