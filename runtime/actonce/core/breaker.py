"""A circuit breaker: after consecutive failures, back off, then probe with one request.

closed      every request passes
    open        nothing passes until the backoff ends; each backoff is twice as long as the last
    half-open   one request passes as a probe; its outcome closes or reopens the breaker

After Nygard, Release It! (2007). The state is local and never gossiped, because another replica may have a working
route to the endpoint. Pure: the time is an argument.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from actonce_transports.backoff import exponential_s

FAILURES_MAX = 5
"""Consecutive failures that open the breaker."""
BACKOFF_S = 1.0
BACKOFF_S_MAX = 30.0
SHY_S = 30.0
"""How long a failed endpoint is avoided.

It exceeds most sinks' wait before an in-doubt effect may be resent, so the resend goes to another endpoint.
"""


@dataclass(slots=True)
class Breaker:
    """The breaker of one endpoint: of a sink as one replica sees it, or of a replica as one client sees it."""

    failures: int = 0
    """In a row."""
    rests: int = 0
    """Consecutive backoffs."""
    backoff_until: float = -math.inf
    shy_until: float = -math.inf
    """It failed lately: another endpoint is preferred, where there is one."""
    probing: bool = False
    why: str = ""
    backoff_s_max: float = BACKOFF_S_MAX

    def wait_s(self, now: float) -> float:
        """How long nothing may pass: 0 for not at all, infinite while a probe is under way."""
        if self.probing:
            return math.inf
        return max(0.0, self.backoff_until - now)

    def enter(self) -> None:
        """Admit a request. The caller must report how it ends."""
        self.probing = self.rests > 0

    def succeeded(self) -> None:
        """The other side answered."""
        self.failures = 0
        self.rests = 0
        self.probing = False
        self.why = ""
        self.backoff_until = self.shy_until = -math.inf

    def failed(self, now: float, why: str, asked_s: float = 0.0) -> None:
        """Record a failure; `asked_s` is the delay that the endpoint requested."""
        self.failures = self.failures + 1
        self.why = why
        if self.probing or (self.failures >= FAILURES_MAX and now >= self.backoff_until):
            self.backoff_until = now + exponential_s(BACKOFF_S, self.backoff_s_max, self.rests)
            self.rests = self.rests + 1
        if self.rests:  # also what began before it opened, and failed only now, may ask for a longer one
            self.backoff_until = max(self.backoff_until, now + asked_s)
        self.shy_until = max(now + SHY_S, self.backoff_until)
        self.probing = False

    def left(self) -> None:
        """Record that a request ended without telling anything about the endpoint, as on a takeover."""
        self.probing = False
