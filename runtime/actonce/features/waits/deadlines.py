"""Turns the timeout of a wait into its deadline. Pure.

A handler gives either a duration, such as "2h", 90 or a `timedelta`, or a time, such as "2030-01-01T09:00Z" or a
`datetime` with its zone. A duration counts from the moment at which the wait is first recorded, and that is not known
when the handler makes the call. So the timeout is checked at once, and becomes a *rule* that is applied then:

    rule = deadline_rule("2h")
    rule(since_ms)  # since_ms + 7_200_000

**Invariant: a timeout never gives `NO_DEADLINE`.** One that is already over is due at once, and is no error, since a
handler may well compute it from the clock. One beyond `LATEST_S` ends then.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from datetime import datetime, timedelta

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError
from actonce.core.naming import parse_duration_s
from actonce.core.times import LATEST_S, read_time_s

Until = Duration | datetime
"""A duration, or a time with its zone."""

TIME_TEXT = re.compile(r"\s*\d{4}-\d\d-\d\d")
"""Text that begins with a date is a time. Any number is a duration."""

NO_DEADLINE = 0
"""What a wait without a timeout records as its deadline."""


def check_deadline(until: Until | None) -> None:
    """Raise `ConfigError` as a wait with this timeout would. A caller that acts before it waits calls this first."""
    deadline_rule(until)


def deadline_rule(until: Until | None) -> Callable[[int], int]:
    """Return the function from the time at which a wait begins to its deadline. Both are in unix milliseconds.

    Raises:
        ConfigError: the timeout is neither a duration nor a time with its zone.
    """
    if until is None:
        return lambda since_ms: NO_DEADLINE
    if isinstance(until, datetime) or (isinstance(until, str) and TIME_TEXT.match(until)):
        at_s = _unix_time_s(until)
        return lambda since_ms: _clamp_ms(at_s * 1000)
    seconds = _duration_s(until)
    return lambda since_ms: _clamp_ms(since_ms + seconds * 1000)


def _unix_time_s(time: datetime | str) -> float:
    """Read a time. It needs its zone, since the replicas of a mesh may have different local ones."""
    if isinstance(time, datetime):
        if time.utcoffset() is None:
            raise ConfigError(f"{time} has no time zone: use an aware datetime, or a duration")
        return time.timestamp()
    try:
        return read_time_s(time)
    except ValueError as error:
        raise ConfigError(f"{time!r}: {error}") from None


def _duration_s(duration: Duration) -> float:
    """Read a duration. A negative one, such as `due - ctx.now()` after the due time, counts as zero."""
    length = duration.total_seconds() if isinstance(duration, timedelta) else duration
    is_over = isinstance(length, int | float) and not isinstance(length, bool) and length <= 0
    return 0.0 if is_over else parse_duration_s(length, allow_zero=True)


def _clamp_ms(unix_ms: float) -> int:
    """Round up, so that no wait ends early, and keep the result above `NO_DEADLINE` and within what can be stored."""
    return max(NO_DEADLINE + 1, math.ceil(min(unix_ms, LATEST_S * 1000)))
