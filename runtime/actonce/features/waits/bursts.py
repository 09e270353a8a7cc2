"""Spreads a burst of signals or callers over several turns of the event loop, so that heartbeats go out in between."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from actonce.core.world import World

PER_TURN = 32


class Pacer:
    """Runs pieces of work in order, and at most `PER_TURN` in one turn of the event loop."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._queued: deque[Callable[[], None]] = deque()
        self._left = PER_TURN
        """It is renewed only once it is used up, so that work outside a burst rarely has to schedule anything."""

    def run(self, work: Callable[[], None]) -> None:
        """Do the work now if this turn has room for it, and otherwise in a later one."""
        if self._left and not self._queued:
            self._left -= 1
            work()
            return
        if not self._queued:
            self._world.call_soon(self._next_turn)
        self._queued.append(work)

    def _next_turn(self) -> None:
        batch = [self._queued.popleft() for _ in range(min(len(self._queued), PER_TURN))]
        self._left = PER_TURN - len(batch)
        if self._queued:
            self._world.call_soon(self._next_turn)
        for work in batch:
            work()
