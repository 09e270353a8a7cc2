"""Rewrites dates and times as people write them into ISO 8601. Other text comes back unchanged."""

from __future__ import annotations

import re
import unicodedata

MONTHS = (
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
)

_COMPACT = re.compile(r"(20\d\d(?:0[1-9]|1[0-2])[0-3]\d)([0-2]\d[0-5]\d(?:[0-5]\d)?)(?!\d)(?:\.0$)?")
"""As unix seconds, these digits would be after the year 8000."""
_DAY = r"(?P<day>\d\d?)(?:st|nd|rd|th|\.)?"
_DATES = [
    re.compile(form + r"(?!\d)", re.IGNORECASE)
    for form in (
        r"(?P<year>\d{4})[-/.](?P<month>\d\d?)[-/.](?P<day>\d\d?)",
        r"(?P<year>\d{4})(?P<month>\d\d)(?P<day>\d\d)",
        rf"(?P<month>[a-z]{{3,9}})\.? {_DAY},? (?P<year>\d{{4}})",
        rf"{_DAY} (?P<month>[a-z]{{3,9}})\.?,? (?P<year>\d{{4}})",
    )
]
_CLOCK = re.compile(
    r"(?P<hour>\d\d?)(?:[:.,h](?P<minute>\d\d)(?:[:.](?P<second>\d\d(?:[.,]\d+)?))?|h)?"
    r"(?: ?(?P<half>[ap])\.?m\b\.?)?(?P<zone>(?:[-+ z\[].*)?)",
    re.IGNORECASE,
)
_BEFORE_CLOCK = re.compile(r",? (?:at )?|[T_-]", re.IGNORECASE)
_FRACTION = re.compile(r"\d\d(?::?\d\d)?[.,]0*[1-9]")
"""Python would read this fraction of an hour or a minute as one of a second."""


def respell_time(written: str) -> str:
    """
    Raises:
        ValueError: it has no single meaning; the message says what to write.
    """
    text = " ".join(unicodedata.normalize("NFKC", written).split())
    text = re.sub("[\u2010-\u2013\u2212]", "-", text)
    if compact := _COMPACT.match(text):
        return f"{compact[1]}T{compact[2]}{text[compact.end() :]}"
    date = next(filter(None, (form.match(text) for form in _DATES)), None)
    if date is None:
        return text
    day = f"{date['year']}-{_month(date['month']):0>2}-{date['day']:0>2}"
    rest = text[date.end() :]
    if rest.startswith("+"):  # Python would read this offset as the time of day
        return f"{day}T00:00{rest}"
    gap = _BEFORE_CLOCK.match(rest)
    clock = _CLOCK.fullmatch(rest, gap.end()) if gap else None
    if clock and not _is_range(clock):
        return f"{day}T{_hour(clock):02}:{clock['minute'] or '00'}:{clock['second'] or '00'}{clock['zone']}"
    if _FRACTION.match(rest, 1):
        raise ValueError("write hours and minutes with a colon, as in 2026-11-21T09:30:00Z")
    return day + rest


def is_time_of_day(text: str) -> bool:
    """Whether it is a time without a date, such as 9:00 or 9 pm."""
    clock = _CLOCK.fullmatch(text)
    return clock is not None and bool(clock["minute"] or clock["half"])


def _is_range(clock: re.Match[str]) -> bool:
    """Whether it is more like "9:00-10:00" than like a time of ISO 8601 with an offset."""
    return clock["zone"].lstrip().startswith("-") and (len(clock["hour"]) == 1 or bool(clock["half"]))


def _month(word: str) -> str:
    return next((str(number) for number, name in enumerate(MONTHS, start=1) if name.startswith(word.lower())), word)


def _hour(clock: re.Match[str]) -> int:
    hour = int(clock["hour"])
    if not clock["half"]:
        return hour
    if not 1 <= hour <= 12:
        raise ValueError("with am or pm, write an hour from 1 to 12")
    return hour % 12 + (12 if clock["half"].lower() == "p" else 0)
