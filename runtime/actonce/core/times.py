"""Reads points in time and time zones. Nothing here depends on the zone of the host, so all replicas read alike."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from email.utils import parsedate_to_datetime
from functools import cache
from zoneinfo import ZoneInfo, available_timezones

from actonce.core.time_spelling import is_time_of_day, respell_time

TIME_ADVICE = "use unix seconds, or a time such as 2026-11-21T09:00:00Z or '2026-11-21 09:00 Europe/Berlin'"
ZONE_ADVICE = "name one such as 'Europe/Berlin', 'UTC' or '+05:30'"

LATEST_S = datetime(9999, 12, 31, tzinfo=UTC).timestamp()
"""Later times cannot be written as a date. Whoever gives milliseconds for seconds means none of them."""

_UNIX = re.compile(r"\d{10,}(?:\.\d+)?")
"""Shorter numbers in text are more often years or dates, such as 2026 or 20261121."""
_OFFSET = re.compile(r"(?:UTC|GMT)? ?([+-])([01]?\d|2[0-3])(?::?([0-5]\d))?", re.IGNORECASE)
_WITH_ZONE = re.compile(r"(\d{4}\S+(?: \d\S*)?)(?: +([^\d\s].*)|\[(.+)\])")
_WITHOUT_SECONDS = re.compile(r"(?<=\d[T ])(\d\d)(?::?(\d\d))?(?=[.,]\d)")
"""A fraction after the hour or the minute, which `datetime.fromisoformat` refuses."""
_MAIL_DATE = re.compile(r"(?:[A-Za-z]{3}, )?\d\d? [A-Za-z]{3} \d{4} [\d:]+ (?:GMT|UTC?|[+-]\d{4})")
_REGIONS = {
    "America/New_York": ("ET", "EST", "EDT"),
    "America/Chicago": ("CT", "CST", "CDT"),
    "America/Denver": ("MT", "MST", "MDT"),
    "America/Phoenix": ("MST",),
    "America/Los_Angeles": ("PT", "PST", "PDT"),
    "Europe/London": ("BST",),
    "Europe/Berlin": ("CEST",),
    "Asia/Kolkata": ("IST",),
    "Asia/Jerusalem": ("IST",),
    "Europe/Dublin": ("IST",),
    "Asia/Dhaka": ("BST",),
    "Asia/Shanghai": ("CST",),
    "Asia/Manila": ("PST",),
    "Asia/Seoul": ("KST",),
    "Asia/Tokyo": ("JST",),
    "Australia/Sydney": ("AEST", "AEDT"),
    "Australia/Brisbane": ("AEST",),
}
"""People write an abbreviation for a region's clocks all year. In the database, EST and MST are fixed offsets."""


def regions_of(name: object) -> list[tzinfo]:
    """The zones that an abbreviation may mean; none for anything else."""
    word = name.strip().upper() if isinstance(name, str) else ""
    return [ZoneInfo(region) for region, words in _REGIONS.items() if word in words]


def find_meant_zone(value: object) -> tzinfo | None:
    """As `find_zone`, but an abbreviation of one region means that region."""
    regions = regions_of(value)
    return regions[0] if len(regions) == 1 else find_zone(value)


def zone_advice(value: object) -> str:
    """What to write instead of a refused zone."""
    city = f"/{value}".strip().lower().replace(" ", "_")
    names = [*map(str, regions_of(value))] or sorted(name for key, name in _zone_names().items() if key.endswith(city))
    return f"write {' or '.join(map(repr, names))}" if names else ZONE_ADVICE


def find_zone(value: object) -> tzinfo | None:
    """The zone for an IANA name in any case, a UTC offset or a `tzinfo`; None if there is none.

    `str` of the result is a name that gives the same zone again.
    """
    if isinstance(value, timezone):
        return _fixed_zone(value.utcoffset(None))
    if not isinstance(value, str | tzinfo):
        return None
    name = str(value).strip()
    if offset := _OFFSET.fullmatch(name):
        size = timedelta(hours=int(offset[2]), minutes=int(offset[3] or 0))
        if size:  # the database has names of its own for zero, such as GMT+0
            return _fixed_zone(size if offset[1] == "+" else -size)
    with suppress(KeyError, ValueError, OSError):
        return ZoneInfo(name)
    known = "UTC" if offset or name.upper() == "Z" else _zone_names().get(name.lower().replace(" ", "_"))
    return None if known is None else ZoneInfo(known)


def _fixed_zone(offset: timedelta) -> tzinfo:
    return timezone(offset) if offset else ZoneInfo("UTC")


@cache
def _zone_names() -> dict[str, str]:
    return {name.lower(): name for name in available_timezones()}


def read_time_s(value: object, tz: object = None) -> float:
    """The unix seconds of a number, a datetime, or text that states either. One without a zone is in `tz`.

    Raises:
        ValueError: it is none of these, has no zone, or is text with the offset that `tz` has in another season. The
            message says why and what to write.
    """
    if isinstance(value, datetime) and value.utcoffset() is not None:
        tz = None  # it is an instant: only text, as a model writes it, may contradict its zone
    if isinstance(value, int | float) and 2e11 < value < 2.1e13:  # perhaps the digits of a date and a time
        value = str(value)
    if isinstance(value, str):
        value = _read_text(" ".join(value.split()))
    if isinstance(value, datetime) and tz is not None and _is_on_clocks_of(value, tz):
        value = _in_named_zone(value, tz)
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise ValueError(f"a time needs a time zone; {TIME_ADVICE}")
        value = value.timestamp()
    if not isinstance(value, int | float) or not value >= 0:
        raise ValueError(TIME_ADVICE)
    if value > LATEST_S:
        raise ValueError(f"that is after the year 9999, as a time in milliseconds would be; {TIME_ADVICE}")
    return value


def _is_on_clocks_of(time: datetime, tz: object) -> bool:
    """Whether it has no zone, or only an offset that `tz` has in some season. Any other is of another place."""
    if time.tzinfo is None or time.utcoffset() is None:
        return True
    zone = find_meant_zone(tz)
    seasons = (datetime(time.year, month, 1, tzinfo=zone) for month in range(1, 13))
    return time.tzinfo.utcoffset(None) in {one.utcoffset() for one in seasons} - {None}


def _read_text(text: str) -> datetime | float | None:
    if _MAIL_DATE.fullmatch(text):
        with suppress(ValueError):
            time = parsedate_to_datetime(text)
            return time if time.tzinfo is not None else time.replace(tzinfo=UTC)  # -0000 is UTC too
    text = respell_time(text)
    if _UNIX.fullmatch(text):
        return float(text)
    if is_time_of_day(text):
        raise ValueError(f"begin with the date, year first; {TIME_ADVICE}")
    time_or_none = _read_iso(text)
    parts = _WITH_ZONE.fullmatch(text)
    if time_or_none is not None or parts is None:
        return time_or_none
    local = _read_iso(parts[1])
    return None if local is None else _in_named_zone(local, (parts[2] or parts[3]).strip("()"))


def _in_named_zone(local: datetime, name: object) -> datetime:
    zone = find_meant_zone(name)
    if zone is None:
        raise ValueError(f"{name!r} is no time zone: {zone_advice(name)}")
    try:
        return _in_zone(local, zone)
    except ValueError:  # in the hour that repeats, EST says which is meant
        return _in_zone(local, find_zone(name) or zone)


def _read_iso(text: str) -> datetime | None:
    text = _WITHOUT_SECONDS.sub(lambda found: f"{found[1]}:{found[2] or '00'}:00", text.upper())
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return None


def _in_zone(local: datetime, zone: tzinfo) -> datetime:
    offsets = {local.replace(tzinfo=zone, fold=fold).utcoffset() for fold in (0, 1)}
    if local.tzinfo is not None:
        if local.utcoffset() and local.utcoffset() not in offsets:
            raise ValueError(f"{zone} has another offset at that time: give only the offset, or only the zone")
        with suppress(OverflowError):
            return local.astimezone(zone)
        return local
    if len(offsets) > 1:
        raise ValueError(
            f"the clocks of {zone} skip or repeat that time: give its offset, such as 2026-10-25T02:30:00+02:00"
        )
    return local.replace(tzinfo=zone)


def moment(unix_s: float) -> str:
    """A unix time as UTC text with milliseconds."""
    return datetime.fromtimestamp(min(unix_s, LATEST_S), UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3] + "Z"
