"""Wakes requests without a cancel scope, and streams without a timer for each event. Use it on the engine thread."""

from __future__ import annotations

import asyncio  # noqa: TID251 - a cancel scope for each event costs too much
import math
from collections.abc import Callable

INTERVAL_S = 0.05
INTERVAL_MAX_S = 0.2
READS_PER_S = 1_000
"""The interval grows when a replica's readers together would read more often than this."""


class Wakeup:
    """Lets one task wait again and again. Its timer is moved only if a deadline comes earlier."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self.now = self._loop.time
        """The clock of deadlines."""
        self._waiter: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    def wait(self, deadline: float) -> asyncio.Future[None]:
        """Wait for the next `wake`, at most until the deadline. The deadline of an earlier wait may end it too."""
        timer_due = math.inf if self._timer is None else self._timer.when()
        if deadline < timer_due:
            self.close()
            self._timer = self._loop.call_at(deadline, self._time_out)
        self._waiter = self._loop.create_future()
        return self._waiter

    def wake(self) -> None:
        """End the current wait, if there is one."""
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def close(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _time_out(self) -> None:
        self._timer = None
        self.wake()


class Pauses:
    """Ends the pauses of a replica's readers together, so that their requests to a peer share one message."""

    def __init__(self) -> None:
        self._paused: list[Callable[[], None]] = []
        self._interval_s = INTERVAL_S

    def add(self, resume: Callable[[], None]) -> None:
        """Call `resume` when the current interval ends."""
        if not self._paused:
            asyncio.get_running_loop().call_later(self._interval_s, self._end)
        self._paused.append(resume)

    def _end(self) -> None:
        paused, self._paused = self._paused, []
        self._interval_s = min(max(INTERVAL_S, len(paused) / READS_PER_S), INTERVAL_MAX_S)
        loop = asyncio.get_running_loop()
        for resume in paused:
            loop.call_soon(resume)  # so that an error of one reader leaves no other paused
