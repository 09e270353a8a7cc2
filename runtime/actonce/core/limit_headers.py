"""What a provider's HTTP answer says about its limits. Pure.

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
"""A longer pause that a provider, or a peer, asks for is asked for again by the next refusal."""

FORBIDDEN, TOO_MANY, UNAVAILABLE, OVERLOADED = 403, 429, 503, 529
PAUSES = (FORBIDDEN, TOO_MANY, UNAVAILABLE, OVERLOADED)
UNBILLED = frozenset({401, 402, 404, *PAUSES})
"""Whoever answers so has not begun. Of other errors, as 400 for what a filter found, some providers bill a part."""
_PART = re.compile(r"(\d{1,20}(?:\.\d{1,20})?)(ms|s|m|h)")  # without bounds a long header takes minutes
_UNIT_S = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}


@dataclass(frozen=True, slots=True)
class LimitNotice:
    """`for_s`: how long to send nothing; `refused`: a call was refused, so that an adaptive limit goes down."""

    for_s: float
    refused: bool


def read_complaint(status: int, headers: Mapping[str, str], wall_s: float) -> LimitNotice | None:
    """None when the answer complains of nothing. Header names in any case."""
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
    until, now = http_date(text), http_date(headers.get("date", ""))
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
    """Seconds until a limit that is used up begins anew, where that is said as a moment: a unix time, as by GitHub, or
    ISO 8601, as by Mastodon, neither with `Retry-After`. It counts from the answer's own `Date`. Names in lower case.
    """
    if headers.get("x-ratelimit-remaining", "").strip() != "0":
        return None
    text, now = headers.get("x-ratelimit-reset", "").strip(), http_date(headers.get("date", ""))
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
