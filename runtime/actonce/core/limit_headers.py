"""Parsing of the rate-limit headers in a provider's HTTP response. Pure.

`Retry-After` is RFC 9110, 10.2.3: seconds, or a date. `RateLimit` is the draft of the IETF (draft-ietf-httpapi-
ratelimit-headers): `r=0;t=30`; before that it was three headers. The large model providers send
`x-ratelimit-remaining-requests: 0` with `x-ratelimit-reset-requests: 6m0s`, and `retry-after-ms`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

COOL_S_MAX = 3600.0
"""Cap on a backoff that a provider or peer asks for. If it needs longer, its next refusal asks again."""

FORBIDDEN = 403
TOO_MANY = 429
UNAVAILABLE = 503
OVERLOADED = 529
PAUSES = (FORBIDDEN, TOO_MANY, UNAVAILABLE, OVERLOADED)
UNBILLED = frozenset({401, 402, 404, *PAUSES})
"""Statuses that mean the provider did no work. Some providers bill part of others, such as a content filter's 400."""
_PART = re.compile(r"(\d{1,20}(?:\.\d{1,20})?)(ms|s|m|h)")  # without bounds a long header takes minutes
_UNIT_S = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}


@dataclass(frozen=True, slots=True)
class LimitNotice:
    """A rate-limit signal. `for_s` is the time to back off; `refused` means that an adaptive limit should go down."""

    for_s: float
    refused: bool


def read_complaint(status: int, headers: Mapping[str, str], wall_s: float) -> LimitNotice | None:
    """Return the response's rate-limit signal, or None if it has none. Header names may be in any case."""
    found = {name.lower(): value.strip() for name, value in headers.items()}
    refused = status == TOO_MANY
    waits = [_retry_after(found, wall_s), reset_s(found)] if status in PAUSES else []
    waits += [_seconds(reset) for left, reset in _remaining(found) if left == "0"]
    for_s = max((wait for wait in waits if wait is not None), default=0.0)
    if not refused and not for_s:
        return None
    return LimitNotice(min(COOL_S_MAX, for_s), refused)


def _retry_after(headers: Mapping[str, str], wall_s: float) -> float | None:
    if re.fullmatch(r"\d{1,9}(\.\d{1,9})?", headers.get("retry-after-ms", "")):
        return float(headers["retry-after-ms"]) / 1000
    text = headers.get("retry-after", "")
    if not text or _seconds(text) is not None:
        return _seconds(text)
    until = http_date(text)
    now = http_date(headers.get("date", ""))
    if until is None:
        return None
    return max(0.0, until.timestamp() - (wall_s if now is None else now.timestamp()))  # our clock may be wrong


def http_date(value: str) -> datetime | None:
    try:
        date = parsedate_to_datetime(value)
    except (ValueError, OverflowError):
        return None
    return date if date.tzinfo is not None else None


def reset_s(headers: Mapping[str, str]) -> float | None:
    """Seconds until an exhausted limit resets, where the reset is given as a point in time.

    GitHub sends a Unix time and Mastodon ISO 8601, both without `Retry-After`. The delay counts from the response's own
    `Date`. Header names must be in lower case.
    """
    if headers.get("x-ratelimit-remaining", "").strip() != "0":
        return None
    text = headers.get("x-ratelimit-reset", "").strip()
    now = http_date(headers.get("date", ""))
    try:
        is_unix = re.fullmatch(r"[0-9]{10}(\.[0-9]+)?", text)
        until = datetime.fromtimestamp(float(text), UTC) if is_unix else datetime.fromisoformat(text)
    except ValueError:
        return None
    if now is None or until.tzinfo is None:
        return None
    return max(0.0, (until - now).total_seconds())


def _remaining(headers: Mapping[str, str]) -> list[tuple[str, str]]:
    """(left, reset) of every limit that the headers tell of."""
    pairs = [
        (value, headers[name.replace("remaining", "reset")])
        for name, value in sorted(headers.items())
        if "ratelimit-remaining" in name and name.replace("remaining", "reset") in headers
    ]
    for item in headers.get("ratelimit", "").split(","):
        fields = dict(part.strip().partition("=")[::2] for part in item.split(";"))
        pairs.append((fields.get("r", ""), fields.get("t", "")))
    return pairs


def _seconds(text: str) -> float | None:
    """Of "30", "1.5", "6m0s", "20ms"; None for anything else, and for unix times, which some send."""
    if re.fullmatch(r"\d{1,9}(\.\d{1,9})?", text):
        seconds = float(text)
        return seconds if seconds < 366 * 86400 else None
    parts = _PART.findall(text)
    if not parts or "".join(a + b for a, b in parts) != text:
        return None
    total = math.fsum(float(number) * _UNIT_S[unit] for number, unit in parts)
    return total
