"""Quota declarations: the arguments of `Agent.quota`, checked and turned into one `Resource` per unit. Pure.

A resource renews its permits in one of two ways. *Sliding*: a used permit comes back one window after the response, on
its holder's own clock. No interval of that length then sees more uses than there are permits, which is safe whether the
provider counts in sliding windows, in fixed windows, or with a bucket of that size. *Calendar*: all permits come back
at the next midnight (Monday, first of the month) of a time zone.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, tzinfo

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError
from actonce.core.times import ZONE_ADVICE, find_zone
from actonce_crdt import NAME_BYTES_MAX

CALENDAR = ("day", "week", "month")
RECLAIM_S_MIN = 60.0
"""The shortest default lease. It outlasts a restart, after which no permit needs to move."""
REQUESTS = "requests"
BURST = ".burst"
"""Ends the name of the second resource that a burst limit stands for."""

LIMIT_MAX = 2**40
"""A transfer records the running total from its giver to its receiver, and no count may pass `COUNT_MAX`, 2**53-1."""

SHARE_WRITE_S = 10.0
"""Permits are reserved in blocks large enough that a busy replica reserves about one block in this time."""
BLOCKS_MAX = 100
"""A block is at least the limit divided by this number, which is what a crash may cost of a budget."""

MARGIN_S = 0.001
"""Added to each window to cover rounding."""

ALARMS = (80, 100)
"""Percent of a calendar budget at which an alarm is raised."""

_USER_SPENT = "You have reached your daily limit. Please come back after midnight"
_ALL_SPENT = "The assistant has reached its daily limit. Please come back after midnight"
_SPENT_NOTICE = re.compile(rf"({_USER_SPENT}|{_ALL_SPENT}) [\w/+:-]+\.".encode())


@dataclass(frozen=True, slots=True)
class Resource:
    """One limit: `limit` units in `window_s` seconds, or in each `calendar` unit of `zone`."""

    key: str
    """``quota/unit``: names it in the document."""
    unit: str
    limit: int
    window_s: float
    """For a calendar resource the longest that its unit can be."""
    calendar: str = ""
    zone: str = "UTC"

    @property
    def first_block(self) -> int:
        """How many permits are reserved at once by a replica that has none open."""
        return -(-self.limit // BLOCKS_MAX)

    @property
    def block(self) -> int:
        """The most permits that are reserved at once: all of them for short windows, some for long ones."""
        if self.calendar:
            return self.first_block
        return min(self.limit, max(self.first_block, round(self.limit * 2 * SHARE_WRITE_S / self.window_s)))

    def period(self, wall_s: float) -> int:
        """Number of the calendar unit that a unix time falls into; always 0 for a sliding window."""
        if not self.calendar:
            return 0
        local = datetime.fromtimestamp(wall_s, find_zone(self.zone)).date()
        match self.calendar:
            case "day":
                return local.toordinal()
            case "week":
                return (local.toordinal() - 1) // 7
            case _:
                return local.year * 12 + local.month - 1

    def free_at(self, used_by: float, clock_error: float, period: int, ends_at: float) -> float:
        """When a permit whose use ends by `used_by` is free again, on the same clock.

        For a calendar resource the result is a period, where `period` is the one that ends at `ends_at`. A replica that
        has not yet learned that the next period began may already have used the permit in it.
        """
        if self.calendar:
            return period + (2.0 if used_by >= ends_at else 1.0)
        return used_by + self.window_s * (1 + clock_error) + MARGIN_S

    def period_ends(self, wall_s: float) -> float:
        """Unix time at which the calendar unit of `wall_s` ends."""
        zone = find_zone(self.zone)
        day = datetime.fromtimestamp(wall_s, zone).replace(hour=0, minute=0, second=0, microsecond=0)
        period = self.period(wall_s)
        now = day
        while self.period(now.timestamp()) == period:
            now = (now + timedelta(days=1)).replace(hour=0)
        return now.timestamp()


@dataclass(frozen=True, slots=True)
class QuotaSpec:
    """One quota of an agent: all its resources are acquired together, or none."""

    name: str
    resources: tuple[Resource, ...]
    adaptive: bool = False
    """Whether the limits are lowered when the provider answers 429."""
    flight_s: float = 10.0
    """How long a request whose answer never came may still arrive at the provider."""
    reclaim_s: float | None = None
    """The lease on permits: a majority reclaims those of a replica that is silent for this long. None: never."""
    limit_per_user: int = 0
    """The most requests of one user in a day, or 0 for no such limit."""

    @property
    def default_reclaim_s(self) -> float:
        """The lease under the guard "majority", unless the program declares one.

        Reclaimed permits count as used for a whole window or period. So a replica that is away for two minutes must
        not lose its share of a monthly budget.
        """
        return max(RECLAIM_S_MIN, max(one.window_s for one in self.resources) / 10)

    @property
    def requests(self) -> Resource:
        """The limit of requests, which a quota with `limit_per_user` always has."""
        return next(one for one in self.resources if one.unit == REQUESTS)

    @property
    def units(self) -> dict[str, int]:
        """Unit -> limit, without the bursts."""
        return {one.unit: one.limit for one in self.resources if not one.unit.endswith(BURST)}

    @property
    def window_s(self) -> float:
        """The shortest window, which sets the pace of the quota. A burst limit's window is synthetic and is ignored."""
        return min(one.window_s for one in self.resources if not one.unit.endswith(BURST))

    def most_at_once(self, parts: int = 1) -> dict[str, int]:
        """Unit -> the largest amount that `amounts` accepts."""
        return {
            unit: min(one.limit for one in self.resources if one.unit.removesuffix(BURST) == unit) // parts
            for unit in self.units
        }

    def amounts(self, asked: Mapping[str, int], parts: int = 1) -> tuple[int, ...]:
        """What to take of each resource; one request unless it is said otherwise.

        Args:
            parts: the caller's cell has one of so many equal parts of each limit.

        Raises:
            ConfigError: a unit that does not exist, an amount that is no count or more than the caller can ever have.
        """
        units = self.units
        for unit, amount in asked.items():
            if unit not in units:
                raise ConfigError(f"quota {self.name!r} has no unit {unit!r}; it has: {', '.join(sorted(units))}")
            if type(amount) is not int or amount < 0:
                raise ConfigError(f"{unit}={amount!r}: an amount of quota {self.name!r} is a whole number from 0")
        wanted = []
        for one in self.resources:
            unit = one.unit.removesuffix(BURST)
            amount = asked.get(unit, 1 if unit == REQUESTS else 0)
            if amount > one.limit:
                raise ConfigError(
                    f"{unit}={amount}: quota {self.name!r} never has more than {one.limit} at once; "
                    "ask for less, or raise the limit"
                )
            if amount * parts > one.limit:
                raise ConfigError(
                    f"{unit}={amount}: this cell has 1/{parts} of quota {self.name!r}, which is never more than "
                    f"{one.limit // parts} at once; ask for less, or raise the limit to {amount * parts}"
                )
            wanted.append(amount)
        return tuple(wanted)


def make_quota(
    name: str,
    limits: Mapping[str, int | tuple[int, Duration]],
    per: Duration,
    *,
    burst: int | None,
    zone: str | tzinfo,
    adaptive: bool,
    flight_s: float,
    seconds: Mapping[str, float],
) -> QuotaSpec:
    """
    Args:
        limits: unit -> limit, or (limit, window) where that is not `per`.
        seconds: the windows that are durations, as seconds, by what the user wrote.

    Raises:
        ConfigError: something of it cannot be.
    """
    known_zone = find_zone(zone)
    if known_zone is None:
        raise ConfigError(f"zone={zone!r} is no time zone: {ZONE_ADVICE}")
    if not limits:
        raise ConfigError(f"quota {name!r} limits nothing: give limit=... for requests, or a unit such as tokens=...")
    resources = []
    for unit, given in limits.items():
        limit, window = given if isinstance(given, tuple) else (given, per)
        _check_limit(name, unit, limit)
        key = f"{name}/{unit}"
        if window in CALENDAR:
            longest = {"day": 25.0 * 3600, "week": 169.0 * 3600, "month": 745.0 * 3600}[str(window)]
            resources.append(Resource(key, unit, limit, longest, str(window), str(known_zone)))
        else:
            resources.append(Resource(key, unit, limit, seconds[str(window)]))
    if burst is not None:
        resources.append(_burst(name, resources, burst))
    return QuotaSpec(name, tuple(sorted(resources, key=lambda one: one.key)), adaptive, flight_s)


def with_user_limit(spec: QuotaSpec, limit: int) -> QuotaSpec:
    """Add `limit_per_user` to a quota, or raise `ConfigError`."""
    _check_limit(spec.name, "limit_per_user", limit)
    has_longer_budget = any(one.calendar in ("week", "month") for one in spec.resources)
    if REQUESTS not in spec.units or spec.requests.calendar != "day" or has_longer_budget:
        raise ConfigError(
            "limit_per_user needs a daily limit of requests, and no budget for a week or a month: "
            f'write agent.quota({spec.name!r}, 1000, "day", limit_per_user={limit})'
        )
    return replace(spec, limit_per_user=limit)


def spent_notice(spec: QuotaSpec, *, by_user: bool) -> str:
    """Return the message of `QuotaSpent`."""
    return f"{_USER_SPENT if by_user else _ALL_SPENT} {spec.requests.zone}."


def spent_notice_in(error: bytes) -> str | None:
    """Find that message in a task's stored error. The rest of an error may be private."""
    found = _SPENT_NOTICE.search(error)
    return found[0].decode() if found else None


def _check_limit(name: str, unit: str, limit: object) -> None:
    if type(limit) is not int or not 0 < limit <= LIMIT_MAX:
        said = "limit" if unit == REQUESTS else unit
        raise ConfigError(f"{said}={limit!r}: a limit of quota {name!r} is a whole number from 1 to 2**40")
    if not unit.isidentifier() or len(unit) > NAME_BYTES_MAX:
        raise ConfigError(f"{unit!r} cannot name a unit of quota {name!r}: use a word such as tokens")


def _burst(name: str, resources: list[Resource], burst: int) -> Resource:
    """`burst` requests in the time in which the limit lets through as many: then any interval of t seconds sees at most
    burst + t * limit / window, as from a token bucket of that size.
    """
    requests = next((one for one in resources if one.unit == REQUESTS), None)
    if requests is None or requests.calendar:
        raise ConfigError(
            f"burst={burst!r} needs a request rate, but quota {name!r} has no limit of requests over a duration: "
            'add one, such as limit=60, per="1m", or remove burst'
        )
    _check_limit(name, "burst", burst)
    if burst > requests.limit:
        raise ConfigError(f"burst={burst} is more than the whole limit of {requests.limit}: leave it out")
    window_s = requests.window_s * burst / requests.limit
    return Resource(requests.key + BURST, REQUESTS + BURST, burst, window_s)
