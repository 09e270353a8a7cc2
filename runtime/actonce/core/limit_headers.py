"""The one parser of rate-limit headers, for sinks, channels and quotas. Pure.

A response says when to come back in one of two ways:

- Directly, with `retry-after-ms` or `Retry-After` (RFC 9110, 10.2.3: seconds, or a date). This wins, because a reset
  header may tell when the whole allowance is back, which is much later.
- By a limit that has nothing remaining, and its reset. OpenAI gives the reset as a duration (`6m0s`), GitHub as a unix
  time, Anthropic and Mastodon in ISO 8601, Discord as `reset-after`. The IETF's draft-ietf-httpapi-ratelimit-headers
  puts both into one header: `r=0;t=30`, and earlier `remaining=0, reset=30`.

A point in time counts from the response's own `Date`, since the local clock may be wrong. Header names may be in any
case.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from email.utils import parsedate_to_datetime

COOL_S_MAX = 3600.0
"""Cap on a backoff that a provider or peer asks for. If it needs longer, its next refusal asks again."""
RETRY_AFTER_S_MAX = 86_400.0
"""The same for one refused effect."""

FORBIDDEN = 403
TOO_MANY = 429
UNAVAILABLE = 503
OVERLOADED = 529
PAUSES = (FORBIDDEN, TOO_MANY, UNAVAILABLE, OVERLOADED)
UNBILLED = frozenset({401, 402, 404, *PAUSES})
"""Statuses that mean the provider did no work. Some providers bill part of others, such as a content filter's 400."""

_YEAR_S = 366 * 86_400
_NUMBER = re.compile(r"[0-9]{1,20}(\.[0-9]{1,20})?")  # without bounds a long header takes minutes
_UNIX_S = re.compile(r"[0-9]{10}(\.[0-9]{1,20})?")
_UNIX_MS = re.compile(r"[0-9]{13}")
_PART = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,20})?)(ms|s|m|h)")
_UNIT_S = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}
_REMAINING = re.compile(r"rate-?limit.*remaining")


@dataclass(frozen=True, slots=True)
class LimitNotice:
    """A rate-limit signal. `for_s` is the time to back off; `refused` means that an adaptive limit should go down."""

    for_s: float
    refused: bool


def read_complaint(status: int, headers: Mapping[str, str], wall_s: float) -> LimitNotice | None:
    """Return the response's rate-limit signal for a quota, or None if it has none."""
    refused = status == TOO_MANY
    for_s = _asked_s(_lowered(headers), wall_s) if status in PAUSES else None
    if for_s is None or for_s >= _YEAR_S:  # no delay that anybody means
        for_s = exhausted_s(headers, wall_s)
    if not refused and not for_s:
        return None
    return LimitNotice(for_s=min(COOL_S_MAX, for_s or 0.0), refused=refused)


def retry_after_s(headers: Mapping[str, str], wall_s: float | None = None) -> float | None:
    """Seconds until a refused request should be repeated, at most `RETRY_AFTER_S_MAX`; None if the headers do not say.

    `wall_s` stands in for a missing `Date`.
    """
    wait_s = _asked_s(_lowered(headers), wall_s)
    if wait_s is None:
        wait_s = exhausted_s(headers, wall_s)
    return None if wait_s is None else min(wait_s, RETRY_AFTER_S_MAX)


def exhausted_s(headers: Mapping[str, str], wall_s: float | None = None) -> float | None:
    """Seconds until every limit with nothing remaining is reset; None if there is none. A success can say so too."""
    found = _lowered(headers)
    waits = (_delay_s(reset, found, wall_s) for left, reset in _limits(found) if _is_zero(left))
    return max((wait_s for wait_s in waits if wait_s is not None and wait_s < _YEAR_S), default=None)


def has_retry_after(headers: Mapping[str, str]) -> bool:
    """Whether the response invites a repeat, even if its delay is illegible."""
    return any(name.lower() in ("retry-after", "retry-after-ms") for name in headers)


def http_date(value: str) -> datetime | None:
    try:
        date = parsedate_to_datetime(value)
    except ValueError, OverflowError:
        return None
    return date if date.tzinfo is not None else None


def _lowered(headers: Mapping[str, str]) -> dict[str, str]:
    return {name.lower(): value.strip() for name, value in headers.items()}


def _asked_s(headers: Mapping[str, str], wall_s: float | None) -> float | None:
    if _NUMBER.fullmatch(headers.get("retry-after-ms", "")):
        return float(headers["retry-after-ms"]) / 1000
    return _delay_s(headers.get("retry-after", ""), headers, wall_s)


def _limits(headers: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """What remains of each limit that the headers tell of, and its reset."""
    for name, left in headers.items():
        if _REMAINING.search(name):
            reset = name.replace("remaining", "reset")
            yield left, headers.get(f"{reset}-after") or headers.get(reset, "")
    combined = headers.get("ratelimit", "")
    for item in combined.split(","):
        fields = _fields(item, ";")
        yield fields.get("r", ""), fields.get("t", "")
    fields = _fields(combined, ",")
    yield fields.get("remaining", ""), fields.get("reset", "")


def _fields(text: str, separator: str) -> dict[str, str]:
    return dict(part.strip().partition("=")[::2] for part in text.split(separator))


def _is_zero(text: str) -> bool:
    return _NUMBER.fullmatch(text) is not None and float(text) == 0


def _delay_s(text: str, headers: Mapping[str, str], wall_s: float | None) -> float | None:
    """Seconds from now, of a duration or a point in time."""
    until_s = _point_s(text)
    if until_s is None:
        return _duration_s(text)
    date = http_date(headers.get("date", ""))
    now_s = wall_s if date is None else date.timestamp()
    return None if now_s is None else max(0.0, until_s - now_s)


def _point_s(text: str) -> float | None:
    """The unix time that the text names, in seconds, milliseconds, ISO 8601 or as an HTTP date."""
    if _UNIX_S.fullmatch(text):
        return float(text)
    if _UNIX_MS.fullmatch(text):
        return float(text) / 1000
    try:
        date: datetime | None = datetime.fromisoformat(text)
    except ValueError:
        date = http_date(text)
    return date.timestamp() if date is not None and date.tzinfo is not None else None


def _duration_s(text: str) -> float | None:
    """Of "30", "1.5", "6m0s" or "20ms"."""
    if _NUMBER.fullmatch(text):
        return float(text)
    parts = _PART.findall(text)
    if not parts or "".join(number + unit for number, unit in parts) != text:
        return None
    return math.fsum(float(number) * _UNIT_S[unit] for number, unit in parts)
