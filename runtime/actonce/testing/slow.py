"""The fault "slow": the caller gets a timeout, and the service acts later.

The timeout comes at once, as from a gateway that gives up while the service goes on. The service then acts at the last
moment that the program has declared. So a true declaration passes, and one that leaves out some delay of the test's
fake, such as that of a search index, leads to a double.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the harness's loop, in virtual time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from actonce.core.errors import SinkRefused
from actonce.core.sending import Progress, sending
from actonce.core.sink import Sink, declared_lookup_lag_s
from actonce.features.effects.api import Request
from actonce.features.effects.timeouts import OUTLASTS_S

MARGIN_S = 1.0
"""The call ends this long before its timeout is over, since a fake in a thread takes another time in each run."""
UNDECLARED_S = 10.0
"""How long after its timeout a service acts, if the program has declared no limit for that."""


class CannotBeSlow(BaseException):
    """Ends a trial whose late call has broken off, as it does if its function needs the handler's open client.

    A real request would have left before that client was closed, so the trial says nothing about the program. This is
    no `Exception`, so that it passes through the scenario.
    """


def delay_s(sink: Sink, takes_s: float) -> float:
    """Return how long to hold back a call that takes `takes_s` by itself.

    A declared lag adds nothing, because the test's fake may use all of it.
    """
    within_timeout_s = max(0.0, sink.publish_timeout_s - takes_s - MARGIN_S)
    relies_on_lookup = sink.can_lookup and not sink.dedupe_window_s
    is_unlimited = not sink.publish_timeout_s or (relies_on_lookup and declared_lookup_lag_s(sink) is None)
    return within_timeout_s + (UNDECLARED_S if is_unlimited else 0.0)


class SlowRequest:
    """A request that is still under way after its caller has given up. Create it in place of the call."""

    def __init__(self, request: Request, call: Callable[[], Awaitable[object]], *, takes_s: float) -> None:
        self._request = request
        self._takes_s = takes_s
        self._is_resent = asyncio.Event()
        self._has_outcome = False
        self._task = asyncio.create_task(self._arrive(call))

    @property
    def is_under_way(self) -> bool:
        return not self._task.done()

    @property
    def has_broken_off(self) -> bool:
        """Whether the call has ended with neither a result nor a refusal."""
        return self._task.done() and not self._has_outcome

    def meet(self, other: Request) -> None:
        """Arrive together with a resend, which tests whether the service deduplicates requests that overlap."""
        if other.key == self._request.key:
            self._is_resent.set()

    async def _arrive(self, call: Callable[[], Awaitable[object]]) -> None:
        # The call stands for work at the service, so the replica must not see its thread run.
        own = sending.get()
        sending.set(Progress(self._request.run.task, judge=own.judge if own else None))
        with suppress(TimeoutError):
            await asyncio.wait_for(self._is_resent.wait(), delay_s(self._request.sink, self._takes_s))
        with suppress(Exception):  # `has_broken_off` reports it
            with suppress(SinkRefused):
                await asyncio.wait_for(call(), self._takes_s + OUTLASTS_S)
            self._has_outcome = True
