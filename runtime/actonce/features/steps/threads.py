"""Limits the threads in which the sync functions of steps run. Further calls queue, and handlers take turns.

At most `THREADS_MAX` functions count as running on a replica, and at most `ATTEMPT_THREADS_MAX` for one *run*, which is
one call of a handler. A fixed limit would deadlock functions that wait for a queued one, and nothing tells those from
slow ones. So while calls are queued, a few long-running functions become *exempt* in every period, which means that
they no longer count. The queue therefore moves until `THREADS_CAP` threads exist.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - sets a timer on the users' loop
import inspect
import logging
from collections import Counter, OrderedDict
from collections.abc import Callable
from contextvars import Context
from dataclasses import dataclass
from typing import Any

from actonce.model.run import Run
from actonce.tasks.deadline import AttemptDeadline

THREADS_MAX = 512
THREADS_CAP = 4096
"""The limit for all threads, including the exempt ones."""
ATTEMPT_THREADS_MAX = 128
PERIOD_S = 1.0
EXEMPT_MAX = 32
"""At most this many functions become exempt in each period."""

USES_THREAD = "actonce_uses_thread"
"""The attribute that marks an async function which stands for a sync one in a worker process."""

log = logging.getLogger("actonce.handlers")


def uses_thread(fn: Callable[..., Any]) -> bool:
    """Whether a call of this step function takes a thread."""
    return not inspect.iscoroutinefunction(fn) or getattr(fn, USES_THREAD, None) is True


@dataclass(slots=True, eq=False)
class Reservation:
    """One call's place in the queue, and then among the threads."""

    threads: StepThreads
    run: Run
    granted: asyncio.Event
    has_queued: bool = False
    is_lent: bool = False
    """Whether a thread has outlived the call, and will release the reservation itself."""

    def release(self) -> None:
        """Give up the place. Releasing twice does nothing."""
        self.threads.release(self)


class StepThreads:
    """The step threads of one replica. Used on the handler loop."""

    def __init__(self) -> None:
        self._counted: dict[Reservation, float] = {}
        """The reservations that count towards the limits, each with the time at which it was granted, oldest first."""
        self._counts: Counter[Run] = Counter()
        """How many of those each run has."""
        self._exempt: set[Reservation] = set()
        self._has_warned = False
        self._queues: OrderedDict[Run, OrderedDict[Reservation, None]] = OrderedDict()
        """The queued reservations of each run, in the order of the runs' turns."""
        self._is_timer_set = False

    @property
    def count(self) -> int:
        """The threads that run."""
        return len(self._counted) + len(self._exempt)

    async def reserve(self, run: Run, deadline: AttemptDeadline) -> Reservation:
        """Wait, with the attempt's deadline paused, until a call may take a thread."""
        reservation = Reservation(self, run, asyncio.Event())
        self._queues.setdefault(run, OrderedDict())[reservation] = None
        self._grant()
        if not reservation.granted.is_set():
            reservation.has_queued = True
            try:
                with deadline.waiting():
                    await reservation.granted.wait()
            except BaseException:
                self.release(reservation)
                raise
        return reservation

    def release(self, reservation: Reservation) -> None:
        """As `Reservation.release`."""
        if not reservation.granted.is_set():
            self._dequeue(reservation)
            return
        self._exempt.discard(reservation)
        self._uncount(reservation)
        self._grant()

    def _uncount(self, reservation: Reservation) -> None:
        if self._counted.pop(reservation, None) is not None:
            self._counts[reservation.run] -= 1
            if not self._counts[reservation.run]:
                del self._counts[reservation.run]

    def _dequeue(self, reservation: Reservation) -> None:
        queue = self._queues[reservation.run]
        del queue[reservation]
        if not queue:
            del self._queues[reservation.run]

    def _grant(self) -> None:
        """Give the free threads to queued calls, one run after another. If calls remain, set the timer."""
        if not self._queues:
            return
        loop = asyncio.get_running_loop()
        while len(self._counted) < THREADS_MAX:
            run = next((run for run in self._queues if self._counts[run] < ATTEMPT_THREADS_MAX), None)
            if run is None:
                break
            reservation = next(iter(self._queues[run]))
            self._queues.move_to_end(run)
            self._dequeue(reservation)
            self._counted[reservation] = loop.time()
            self._counts[run] += 1
            reservation.granted.set()
        if self._queues and not self._is_timer_set:
            self._is_timer_set = True
            # With an empty context, the timer keeps no handler's context variables alive.
            loop.call_later(PERIOD_S, self._exempt_oldest, context=Context())

    def _exempt_oldest(self) -> None:
        """Exempt some of the functions that have run for a period and keep a queued call from starting."""
        self._is_timer_set = False
        period_ago = asyncio.get_running_loop().time() - PERIOD_S
        is_full = len(self._counted) >= THREADS_MAX
        # If the replica has threads to spare, a call is queued only because its own run has too many.
        in_the_way = [
            reservation
            for reservation, granted_at in self._counted.items()
            if granted_at <= period_ago and self._queues and (is_full or reservation.run in self._queues)
        ]
        room = THREADS_CAP - THREADS_MAX - len(self._exempt)
        for reservation in in_the_way[: min(EXEMPT_MAX, room)]:
            self._uncount(reservation)
            self._exempt.add(reservation)
        is_stuck = bool(in_the_way) and not room
        if is_stuck and not self._has_warned:
            log.warning("sync steps wait for a thread, as %d calls have not returned: see `actonce tasks`", self.count)
        self._has_warned = is_stuck
        self._grant()
