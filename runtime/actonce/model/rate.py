"""A limit on how often the tasks of one user or tenant start."""

from __future__ import annotations

from dataclasses import dataclass, field

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError
from actonce.core.naming import parse_duration_s
from actonce.model.conversations import KeyFunction, check_key_function

EXAMPLE = "Rate(1, '1m', key=lambda payload: payload['user'])"
PERIOD_S_MIN = 0.001
PERIOD_S_MAX = 3_650 * 86_400.0


@dataclass(frozen=True, slots=True)
class Rate:
    """At most `limit` tasks of a kind with the same key start within any span of `per`, across all replicas.

    The other tasks wait without a worker slot, and start by priority and then by age. A task starts once, and again if
    an operator retries it. Further attempts, and replays after a wait or a crash, neither count nor wait. To limit each
    call of a service, use a quota. The key function runs where the task is submitted.
    """

    limit: int
    per: Duration
    key: KeyFunction | None = None
    """A function from the payload to text, an integer or a UUID. Without one, the rate is for the whole kind."""
    per_cell: bool = False
    """Accept that each cell applies the rate on its own. That loses nothing if a key's tasks share a conversation."""
    period_ms: int = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if type(self.limit) is not int or self.limit < 1:
            raise ConfigError(f"a rate of {self.limit!r} starts: use a whole number of 1 or more, as in {EXAMPLE}")
        period_s = parse_duration_s(self.per, name="per")
        if not PERIOD_S_MIN <= period_s <= PERIOD_S_MAX:
            raise ConfigError(f"per={self.per!r}: use a time from 1ms to 3650d, as in {EXAMPLE}")
        check_key_function(self.key, option="key")
        object.__setattr__(self, "period_ms", round(period_s * 1000))


def check_rate(rate: object) -> None:
    """
    Raises:
        ConfigError: it is neither None nor a `Rate`.
    """
    if rate is not None and not isinstance(rate, Rate):
        raise ConfigError(f"rate={rate!r}: use Rate(10, '1s') for the whole kind, or {EXAMPLE}")
