"""Tells a timestamp that has only followed the clock, as `datetime.now()` does, from another date. Pure."""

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
NEAR_S = 366 * DAY_S
"""A number that is further than this from the present is no Unix time, but an amount or an id."""

_ISO_TIME = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:?\d\d)?)")
_TIME_OF_DAY = re.compile(r"(\d\d?):(\d\d)(?::\d\d(?:[.,]\d+)?)?[a-zA-Z]*")
_DATE = re.compile(r"(\d{1,4})[-./](\d\d?)[-./](\d{1,4})")


@dataclass(frozen=True, slots=True, kw_only=True)
class Clock:
    """How the wall clock has moved since an earlier run recorded a value."""

    now_s: float
    elapsed_s: float
    lead_s: float = 0.0
    """How long before that the earlier run may have read the clock."""

    def explains(self, old: object, new: object) -> bool:
        """Whether these are timestamps, and the second is later by the time that has passed, or only by a moment."""
        old_s, new_s = self._seconds(old), self._seconds(new)
        if old_s is None or new_s is None:
            return False
        late_s = new_s - old_s - self.elapsed_s
        return 0 <= new_s - old_s <= TOLERANCE_S or -TOLERANCE_S <= late_s <= self.lead_s + TOLERANCE_S

    def _seconds(self, value: object) -> float | None:
        if isinstance(value, int | float):
            return next((value / unit for unit in (1, 1000) if abs(value / unit - self.now_s) < NEAR_S), None)
        try:
            time = datetime.fromisoformat(value) if isinstance(value, str) and _ISO_TIME.fullmatch(value) else None
        except ValueError:
            return None
        return None if time is None else time.replace(tzinfo=time.tzinfo or UTC).timestamp()

    def explains_all(self, old: object, new: object) -> bool:
        """Whether two plain values differ only in timestamps that have followed the clock."""
        return self.set_back(_scalars(old), _scalars(new)) == list(_parts(_scalars(old)))

    def set_back(self, old: Iterable[object], new: Iterable[object]) -> list[object]:
        """The new scalars, with the old timestamp wherever the clock explains the difference."""
        earlier = (part for part in _parts(old) if self._seconds(part) is not None)
        found = []
        for part in _parts(new):
            counterpart = None if self._seconds(part) is None else next(earlier, None)
            found.append(counterpart if self.explains(counterpart, part) else part)
        return found

    def changed_figures(self, old: Iterable[object], new: Iterable[object]) -> list[str] | None:
        """The figures that only the new scalars have. None if the clock explains all differences, also of order."""
        old = list(old)
        sent = figures_in(_parts(old))
        current = figures_in(self.set_back(old, new))
        if len(sent) == len(current) and all(map(self._explains_figure, sent, current)):
            return None
        return [one for one in current if not any(self._explains_figure(other, one) for other in sent)]

    def _explains_figure(self, old: str, new: str) -> bool:
        """As `explains`, also for a date or a time of day in an unknown zone, and for a Unix time in a text."""
        if old == new or self.explains(old, new):
            return True
        if (was := _TIME_OF_DAY.fullmatch(old)) and (now := _TIME_OF_DAY.fullmatch(new)):
            moved_s = 3600 * (int(now[1]) - int(was[1])) + 60 * (int(now[2]) - int(was[2]))
            late_s = (moved_s - self.elapsed_s + TOLERANCE_S) % (DAY_S / 2)  # a clock may have 12 hours
            return moved_s % (DAY_S / 2) <= TOLERANCE_S or late_s <= self.lead_s + 2 * TOLERANCE_S
        for first, second in zip(_dates(old), _dates(new), strict=False):
            if first and second and -DAY_S < (second - first).days * DAY_S - self.elapsed_s < DAY_S + self.lead_s:
                return True
        with suppress(ValueError):
            return self.explains(float(old), float(new))
        return False


def _dates(figure: str) -> Iterator[date | None]:
    """Its readings as year-month-day, day-month-year and month-day-year; None for each that is no date."""
    parts = _DATE.fullmatch(figure)
    for order in ((1, 2, 3), (3, 2, 1), (3, 1, 2)) if parts else ():
        try:
            yield parts and date(*(int(parts[index]) for index in order))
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
    """A timestamp inside a text is a part of its own."""
    for scalar in scalars:
        yield from _ISO_TIME.split(scalar) if isinstance(scalar, str) else [scalar]


def _scalars(value: object) -> Iterator[object]:
    """With the keys and the size of each container, so that equal scalars mean equal values."""
    if isinstance(value, dict):
        yield dict
        value = sorted(value.items(), key=lambda item: str(item[0]))
    if isinstance(value, list | tuple):
        yield (list, len(value))
        for item in value:
            yield from _scalars(item)
    else:
        yield value.isoformat() if isinstance(value, datetime) else value
