"""Tells a timestamp that has only followed the clock, as `datetime.now()` does, from another date. Pure.

A first run posts "Checked at 09:00", and a replay an hour later would post "Checked at 10:00". The timestamp has moved
by the time that has passed, so the clock *explains* the difference, and the post still says the same. It would not
explain "Checked at 15:00".

Values are compared in *parts*: their scalars, where an ISO timestamp inside a text is a part of its own. A *figure* is
a word with a digit, or a symbol that belongs to a number, such as "$".

`matching.py` and `approvals/questions.py` use this to decide whether a post has changed. A *guess* is a rule that can
be wrong, and `docs/internals/replay.md` lists all guesses by name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime

from actonce.features.replay.contents import figures_in

TOLERANCE_S = 120.0
"""A timestamp may lack its seconds, and the clocks of two replicas may differ."""
DAY_S = 86_400
HALF_DAY_S = DAY_S / 2
NEAR_S = 366 * DAY_S
"""A number that is further than this from the present is no Unix time, but an amount or an id."""

_ISO_TIME = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:?\d\d)?)")
_TIME_OF_DAY = re.compile(r"(\d\d?):(\d\d)(?::\d\d(?:[.,]\d+)?)?[a-zA-Z]*")
_DATE = re.compile(r"(\d{1,4})[-./](\d\d?)[-./](\d{1,4})")
_DATE_ORDERS = ((1, 2, 3), (3, 2, 1), (3, 1, 2))
"""The groups of `_DATE` that hold year, month and day, in year-month-day, day-month-year and month-day-year."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Clock:
    """How the wall clock has moved since an earlier run recorded a value."""

    now_s: float
    """The Unix time."""
    elapsed_s: float
    """The time since the value was recorded."""
    lead_s: float = 0.0
    """How long before it recorded the value the earlier run may have read the clock."""

    def explains(self, old: object, new: object) -> bool:
        """Whether these are timestamps, and the second is later by the time that has passed, or only by a moment."""
        old_s, new_s = self._seconds(old), self._seconds(new)
        if old_s is None or new_s is None:
            return False
        moved_s = new_s - old_s
        has_hardly_moved = 0 <= moved_s <= TOLERANCE_S
        has_followed_clock = -TOLERANCE_S <= moved_s - self.elapsed_s <= self.lead_s + TOLERANCE_S
        return has_hardly_moved or has_followed_clock

    def _seconds(self, value: object) -> float | None:
        """Return the Unix time that a number or an ISO text stands for, or None if it is no timestamp."""
        if isinstance(value, int | float):
            for units_per_s in (1, 1000):  # it may count seconds or milliseconds
                if abs(value / units_per_s - self.now_s) < NEAR_S:
                    return value / units_per_s
            return None
        if not (isinstance(value, str) and _ISO_TIME.fullmatch(value)):
            return None
        try:
            time = datetime.fromisoformat(value)
        except ValueError:
            return None
        return time.replace(tzinfo=time.tzinfo or UTC).timestamp()

    def explains_all(self, old: object, new: object) -> bool:
        """Whether two plain values differ only in timestamps that have followed the clock."""
        return self.set_back(_scalars(old), _scalars(new)) == list(_parts(_scalars(old)))

    def set_back(self, old: Iterable[object], new: Iterable[object]) -> list[object]:
        """Return the parts of the new scalars, with the old timestamp wherever the clock explains the difference.

        The timestamps of the two are paired in their order.
        """
        old_timestamps = (part for part in _parts(old) if self._seconds(part) is not None)
        parts = []
        for part in _parts(new):
            is_timestamp = self._seconds(part) is not None
            counterpart = next(old_timestamps, None) if is_timestamp else None
            parts.append(counterpart if self.explains(counterpart, part) else part)
        return parts

    def changed_figures(self, old: Iterable[object], new: Iterable[object]) -> list[str] | None:
        """Return the figures that only the new scalars have, or None if the clock explains all differences of figures.

        So an empty list means that figures are missing, repeated or in another order.
        """
        old = list(old)
        sent = figures_in(_parts(old))
        current = figures_in(self.set_back(old, new))
        if len(sent) == len(current) and all(map(self._explains_figure, sent, current)):
            return None
        return [figure for figure in current if not any(self._explains_figure(earlier, figure) for earlier in sent)]

    def _explains_figure(self, old: str, new: str) -> bool:
        """Whether two figures are equal, or the clock explains their difference.

        Unlike `explains`, this accepts a date or a time of day in an unknown zone, and a Unix time in a text.
        """
        if old == new or self.explains(old, new):
            return True
        old_time = _TIME_OF_DAY.fullmatch(old)
        new_time = _TIME_OF_DAY.fullmatch(new)
        if old_time and new_time:
            return self._explains_time_of_day(_seconds_of_day(new_time) - _seconds_of_day(old_time))
        if self._explains_date(old, new):
            return True
        with suppress(ValueError):
            return self.explains(float(old), float(new))
        return False

    def _explains_time_of_day(self, moved_s: int) -> bool:
        """Whether the clock explains this move of a time of day. Half days are ignored, as on a 12-hour clock."""
        has_hardly_moved = moved_s % HALF_DAY_S <= TOLERANCE_S
        # This is the range of `explains`, shifted by the tolerance, since a remainder is never negative.
        has_followed_clock = (moved_s - self.elapsed_s + TOLERANCE_S) % HALF_DAY_S <= self.lead_s + 2 * TOLERANCE_S
        return has_hardly_moved or has_followed_clock

    def _explains_date(self, old: str, new: str) -> bool:
        """Whether these are dates, and the second has moved as far as the clock, to within a day.

        This makes the guess `moved_date_is_today`: such a date is taken for today's, and not for a postponed one.
        """
        for old_date, new_date in zip(_dates(old), _dates(new), strict=False):
            if old_date and new_date:
                moved_s = (new_date - old_date).days * DAY_S
                if -DAY_S < moved_s - self.elapsed_s < DAY_S + self.lead_s:
                    return True
        return False


def _seconds_of_day(time: re.Match[str]) -> int:
    hours, minutes = time.groups()
    return 3600 * int(hours) + 60 * int(minutes)


def _dates(figure: str) -> Iterator[date | None]:
    """Yield the date that a figure means in each of the `_DATE_ORDERS`, or None where that date does not exist."""
    groups = _DATE.fullmatch(figure)
    if groups is None:
        return
    for year, month, day in _DATE_ORDERS:
        try:
            yield date(int(groups[year]), int(groups[month]), int(groups[day]))
        except ValueError:
            yield None


def same_but_for_clock(old: object, new: object, *, elapsed_s: float, now_s: float) -> bool:
    """For the adapters: whether two plain values differ only in timestamps that have followed the clock.

    Args:
        elapsed_s: the time since the old value was computed.
        now_s: the Unix time.
    """
    return Clock(now_s=now_s, elapsed_s=elapsed_s).explains_all(old, new)


def _parts(scalars: Iterable[object]) -> Iterator[object]:
    """Yield these scalars, with each text split so that an ISO timestamp in it is a part of its own."""
    for scalar in scalars:
        yield from _ISO_TIME.split(scalar) if isinstance(scalar, str) else [scalar]


def _scalars(value: object) -> Iterator[object]:
    """Yield a value's scalars with the keys and the size of each container, so that equal scalars mean equal values."""
    if isinstance(value, dict):
        yield dict
        value = sorted(value.items(), key=lambda item: str(item[0]))
    if isinstance(value, list | tuple):
        yield (list, len(value))
        for item in value:
            yield from _scalars(item)
    else:
        yield value.isoformat() if isinstance(value, datetime) else value
