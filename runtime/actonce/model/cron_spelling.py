"""Rewrites common spellings of cron lines into the dialect that `cronsim` reads."""

from __future__ import annotations

import re
from typing import NamedTuple

from actonce.core.errors import ConfigError
from actonce.core.time_spelling import MONTHS

ALIASES = {
    "@minutely": "* * * * *",
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}

_ZONE_PREFIX = re.compile(r"\s*(?:CRON_)?TZ=(\S+)\s+(.*)", re.DOTALL)
_RANGE = re.compile(r"(\w+)-(\w+)(?:/([1-9][0-9]*))?", re.ASCII)


class _Field(NamedTuple):
    values: range
    names: tuple[str, ...] = ()
    """The English name of each value."""


_SECOND = _MINUTE = _Field(range(60))
_HOUR = _Field(range(24))
_DAY = _Field(range(1, 32))
_MONTH = _Field(range(1, 13), MONTHS)
_WEEKDAY = _Field(range(7), ("sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"))
_FIELDS = (_SECOND, _MINUTE, _HOUR, _DAY, _MONTH, _WEEKDAY)
_UNITS = ("s", "m", "h", "d", "", "d")


def split_zone(line: str) -> tuple[str | None, str]:
    """The zone of a `CRON_TZ=` or `TZ=` prefix, if there is one, and the rest of the line."""
    prefix = _ZONE_PREFIX.fullmatch(line)
    return (prefix[1], prefix[2]) if prefix else (None, line)


def respell(line: str) -> str:
    """Return the line in `cronsim`'s dialect, which then checks it.

    A line that is already in that dialect comes back unchanged, byte for byte: its text identifies a stored schedule.

    Raises:
        ConfigError: an unknown alias, or a line that means different things in different dialects.
    """
    alias = line.strip().lower()
    if alias in ALIASES:
        return ALIASES[alias]
    if alias.startswith("@"):
        raise ConfigError(
            f"cron line {line!r} is not an alias: use {', '.join(ALIASES)}; a fixed period needs every= or Agent.every"
        )
    texts = re.sub(r"\s*,\s*", ",", line.replace("\N{EN DASH}", "-")).split()
    is_quartz = "?" in texts
    if len(texts) == 7 and texts[-1] == "*":  # Quartz's field for the year
        is_quartz = True
        del texts[-1]
    if len(texts) not in (5, 6):
        return line
    if is_quartz and re.search(r"(?<![#/\d])\d", texts[-1]):
        raise ConfigError(
            f"cron line {line!r}: Quartz counts weekdays from Sunday as 1, and cron from Sunday as 0; "
            "name them, such as '0 8 ? * MON-FRI'"
        )
    spelled = [_respell_field(text, field) for text, field in zip(texts, _FIELDS[-len(texts) :], strict=True)]
    return line if spelled == line.split() else " ".join(spelled)


def check_steps(line: str) -> None:
    """
    Raises:
        ConfigError: a valid line has a step that is longer than its field, and so fires more often than it says.
    """
    for text, field, unit in zip(reversed(line.split()), reversed(_FIELDS), reversed(_UNITS), strict=False):
        for step in map(int, re.findall("/([0-9]+)", text)):
            if step > len(field.values):
                cure = f"use every='{step}{unit}' or Agent.every" if unit else "set each time with at="
                raise ConfigError(
                    f"cron line {line!r}: {text} acts as a step of {len(field.values)}, where its field ends; {cure}"
                )


def _respell_field(text: str, field: _Field) -> str:
    if text == "?" and field in (_DAY, _WEEKDAY):
        return "*"
    text = re.sub("[A-Za-z]{4,}", lambda word: word[0][:3] if _value(word[0], field) is not None else word[0], text)
    return ",".join(_unwrap(term, field) for term in text.split(","))


def _unwrap(term: str, field: _Field) -> str:
    """List the values of a range that runs over the end of its field, such as fri-mon or 22-2."""
    bounds = _RANGE.fullmatch(term)
    if bounds is None:
        return term
    first = _value(bounds[1], field)
    last = _value(bounds[2], field)
    if first is None or last is None or first <= last:
        return term
    values = [*range(first, field.values.stop), *range(field.values.start, last + 1)]
    return ",".join(map(str, values[:: int(bounds[3] or 1)]))


def _value(word: str, field: _Field) -> int | None:
    """The value of a number, or of at least three leading letters of a name."""
    if word.isdigit():
        is_sunday = field is _WEEKDAY and int(word) == 7
        return int(word) if int(word) in field.values or is_sunday else None
    named = zip(field.values, field.names, strict=False)
    return next((value for value, name in named if len(word) >= 3 and name.startswith(word.lower())), None)
