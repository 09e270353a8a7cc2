"""Reads durations. It raises no error of its own, so that errors can take durations too: see `core.naming`."""

from __future__ import annotations

import math
import re
from datetime import timedelta
from typing import Any, TypeAlias

import msgspec

Duration: TypeAlias = str | float | timedelta

ADVICE = "write 250ms, 30s, 5 min, 1h30m, 7d, PT5M, or seconds such as 30"

_UNIT_NAMES = {
    0.001: ("ms", "msec", "msecs", "millisecond", "milliseconds"),
    1.0: ("s", "sec", "secs", "second", "seconds"),
    60.0: ("m", "min", "mins", "minute", "minutes"),
    3_600.0: ("h", "hr", "hrs", "hour", "hours"),
    86_400.0: ("d", "day", "days"),
    604_800.0: ("w", "wk", "wks", "week", "weeks"),
}
_UNIT_S = {name: seconds for seconds, names in _UNIT_NAMES.items() for name in names}
_BARE_UNITS = ("second", "minute", "hour")
"""As in `per="minute"`. A bare "day" or "week" is a calendar period of a quota."""

_NUMBER = r"(?:\d+(?:\.\d+)?|\.\d+)"
_SECONDS = re.compile(rf"{_NUMBER}(?:e[-+]?\d+)?")
_TERM = re.compile(rf"({_NUMBER})\s*([a-z]+)(?:,?\s+(?:and\s+)?(?=[.\d]))?")
_CLOCK = re.compile(r"(?:(\d+) days?, )?(\d+):([0-5]\d):([0-5]\d(?:\.\d+)?)")
_ISO_WEEKS = re.compile(rf"p({_NUMBER})w")
_MINUTES_OR_MONTHS = re.compile(rf"{_NUMBER}\s*M(?![A-Za-z])")
_CALENDAR_UNIT = re.compile(r"\d\s*(?:mo|mos|months?|y|yrs?|years?)\b|^p[^t]*[ym]")


def read_seconds(value: Any) -> float | None:
    """The seconds of a duration, finite and not negative. None if `value` is not one."""
    if isinstance(value, bool):
        return None
    try:
        if isinstance(value, timedelta):
            seconds: float | None = value.total_seconds()
        else:
            seconds = _read_text(value.strip()) if isinstance(value, str) else float(value)
    except TypeError, ValueError, OverflowError, msgspec.ValidationError:
        return None
    return seconds if seconds is not None and 0 <= seconds < math.inf else None


def advice_for(value: object) -> str:
    """What to write instead of a refused duration."""
    if read_seconds(value) == 0:
        return f"it must be longer than zero; {ADVICE}"
    if isinstance(value, str) and _MINUTES_OR_MONTHS.match(value.strip()):
        return f"a capital M can mean minutes or months; {ADVICE}"
    if isinstance(value, str) and _CALENDAR_UNIT.search(value.strip().lower()):
        return f"months and years have no fixed length; {ADVICE}"
    return ADVICE


def _read_text(written: str) -> float | None:
    if _MINUTES_OR_MONTHS.match(written):
        return None
    text = written.lower()
    if _SECONDS.fullmatch(text):
        return float(text)
    if text in _BARE_UNITS:
        return _UNIT_S[text]
    if weeks := _ISO_WEEKS.fullmatch(text):
        return float(weeks[1]) * _UNIT_S["w"]
    if text.startswith("p"):
        return msgspec.convert(text.upper(), timedelta).total_seconds()
    if clock := _CLOCK.fullmatch(text):
        return sum(float(part or 0) * _UNIT_S[unit] for part, unit in zip(clock.groups(), "dhms", strict=True))
    return _sum_terms(text)


def _sum_terms(text: str) -> float | None:
    """The sum of terms such as "1h 30m". Each unit must be smaller than the one before it."""
    seconds = 0.0
    position = 0
    previous_unit_s = math.inf
    while term := _TERM.match(text, position):
        unit_s = _UNIT_S.get(term[2], math.inf)
        if unit_s >= previous_unit_s:
            return None
        seconds += float(term[1]) * unit_s
        position = term.end()
        previous_unit_s = unit_s
    return seconds if text and position == len(text) else None
