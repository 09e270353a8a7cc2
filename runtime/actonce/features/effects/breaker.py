"""A circuit breaker: after failures in a row, leave the other side alone for a while, then try with one request.

    closed      everything passes
    open        nothing passes until the rest is over; each rest is twice as long as the one before
    half-open   the rest is over: one request passes, as a probe; its end closes the breaker, or opens it again

After Nygard, Release It! (2007). It knows only what this replica met: another one may have a way to the sink that is
not broken, so nothing of it is gossiped. Pure: the time comes in as an argument.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

FAILURES_MAX = 5
"""So many in a row open it."""
BACKOFF_S = 1.0
BACKOFF_S_MAX = 30.0
SHY_S = 30.0
"""Longer than most sinks take before an effect that they left in doubt may be sent again: then to another endpoint."""


@dataclass(slots=True)
class Breaker:
    """Of one endpoint of one sink, at one replica."""

    failures: int = 0
    """In a row."""
    rests: int = 0
    """In a row."""
    backoff_until: float = -math.inf
    shy_until: float = -math.inf
    """It failed lately: another endpoint is preferred, where there is one."""
    probing: bool = False
    why: str = ""

    def wait_s(self, now: float) -> float:
        """How long nothing may pass: 0 for not at all, infinite while a probe is under way."""
        if self.probing:
            return math.inf
        return max(0.0, self.backoff_until - now)

    def enter(self) -> None:
        """A request passes, whose end is to be told."""
        self.probing = self.rests > 0

    def succeeded(self) -> None:
        """The other side answered."""
        self.failures = 0
        self.rests = 0
        self.probing = False
        self.why = ""
        self.backoff_until = self.shy_until = -math.inf

    def failed(self, now: float, why: str, asked_s: float = 0.0) -> None:
        """It did not, or asked to be left alone for so long."""
        self.failures = self.failures + 1
        self.why = why
        if self.probing or (self.failures >= FAILURES_MAX and now >= self.backoff_until):
            backoff_s = min(BACKOFF_S_MAX, BACKOFF_S * 2.0 ** min(self.rests, 30))
            self.backoff_until = now + backoff_s
            self.rests = self.rests + 1
        if self.rests:  # also what began before it opened, and failed only now, may ask for a longer one
            self.backoff_until = max(self.backoff_until, now + asked_s)
        self.shy_until = max(now + SHY_S, self.backoff_until)
        self.probing = False

    def left(self) -> None:
        """The request ended without a word about the other side, as when its task was taken over."""
        self.probing = False
