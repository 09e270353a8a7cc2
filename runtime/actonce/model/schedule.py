"""The occurrences of a schedule ("slots" in the API), as whole Unix seconds. Pure.

A cron line is read by `cronsim`, in the local time of a zone. Over a change of the clocks it follows Debian's cron: a
line with fixed hours fires once for each local time, also for one that comes twice, and for one that never comes at the
end of the gap; a line with a wildcard in the hour or minute fires whenever the clock shows a time that fits. A slot is
named by its UTC time, so it has one name on every replica and on both sides of a change.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
from itertools import islice, pairwise, repeat
from typing import Literal, Protocol

from cronsim import CronSim, CronSimError

from actonce.core.durations import Duration, read_seconds
from actonce.core.errors import ConfigError
from actonce.core.times import TIME_ADVICE, ZONE_ADVICE, find_zone, read_time_s
from actonce.model.cron_spelling import respell, split_zone
from actonce_crdt import pack_value

Missed = Literal["skip", "once", "all"]
Overlap = Literal["skip", "queue", "allow"]

STORED_MARK = "/schedule:"
"""Follows the kind in the id of an occurrence of a schedule that was made at run time."""
LINE_CHARS_MAX = 200
YEAR_S = 366 * 86_400
NEVER = 1 << 40
"""Stands for the slot after the last one."""
GAPS_CHECKED = 130
"""Two rounds of a cron line's finest field, and a few more."""


class Recurrence(Protocol):
    """The rule that gives a schedule's occurrences."""

    def slots(self, after: int) -> Iterator[int]:
        """All slots later than `after`, in order, without end."""
        ...

    def describe(self) -> str:
        """A readable description. Different descriptions mean different occurrences."""
        ...


@dataclass(frozen=True, slots=True)
class Cron:
    """A cron line in a time zone."""

    line: str
    zone: tzinfo

    def slots(self, after: int) -> Iterator[int]:
        """See `Recurrence`."""
        begin = datetime.fromtimestamp(after - 60, UTC).astimezone(self.zone)
        seconds = sorted(CronSim(self.line, begin).seconds)
        # Minute by minute, also where there are seconds: `cronsim` follows Debian's cron with five fields only.
        for minute in CronSim(" ".join(self.line.split()[-5:]), begin):
            for second in seconds:
                slot = int(minute.timestamp()) + second
                if slot > after:
                    yield slot

    def describe(self) -> str:
        """See `Recurrence`."""
        return f"{self.line} ({self.zone})"

    def shortest_gap_s(self) -> float:
        """The shortest time between two of its first slots, apart from changes of the clocks."""
        shortest = math.inf
        for earlier, later in islice(pairwise(Cron(self.line, UTC).slots(0)), GAPS_CHECKED):
            shortest = min(shortest, later - earlier)
            if later > YEAR_S:  # each slot of a rare line takes long to find
                break
        return shortest


@dataclass(frozen=True, slots=True)
class Every:
    """A fixed period in seconds, counted from `start`."""

    period_s: int
    start: int = 0

    def slots(self, after: int) -> Iterator[int]:
        """See `Recurrence`."""
        slot = after - (after - self.start) % self.period_s
        while True:
            slot += self.period_s
            yield slot

    def describe(self) -> str:
        """See `Recurrence`."""
        return f"every {self.period_s} s"


@dataclass(frozen=True, slots=True)
class Once:
    """A single time, and the zone in which it is shown."""

    at: int
    zone: tzinfo

    def slots(self, after: int) -> Iterator[int]:
        """See `Recurrence`."""
        if self.at > after:
            yield self.at
        yield from repeat(NEVER)

    def describe(self) -> str:
        """See `Recurrence`."""
        return f"once at {datetime.fromtimestamp(self.at, self.zone):%Y-%m-%d %H:%M:%S} ({self.zone})"


@dataclass(frozen=True, slots=True)
class Schedule:
    """A schedule of an agent. Its occurrences are tasks of kind `kind`."""

    name: str
    rhythm: Recurrence
    missed: Missed
    overlap: Overlap

    @property
    def kind(self) -> str:
        """The kind of its tasks."""
        return f"cron:{self.name}"

    def task(self, slot: int) -> str:
        """The id of the task of a slot: the same on every replica."""
        return f"{self.kind}:{slot_text(slot)}"

    def payload(self, slot: int) -> bytes:
        """That of the task of a slot, packed."""
        return pack_value({"slot": slot_text(slot)})


def slot_text(slot: int) -> str:
    """A slot in UTC, as 2026-11-21T09:00:00Z."""
    return datetime.fromtimestamp(slot, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def read_cron(line: object, tz: object) -> Cron:
    """
    Raises:
        ConfigError: not a cron line, one that can never fire, or not a time zone; the message says which.
    """
    zone = read_zone(tz)
    if not isinstance(line, str) or len(line) > LINE_CHARS_MAX:
        raise ConfigError(f"a cron line is a text such as '*/5 * * * *', not {str(line)[:40]!r}")
    own_tz, fields = split_zone(line)
    if own_tz is not None:
        own_zone = read_zone(own_tz)
        if str(zone) not in ("UTC", str(own_zone)):
            raise ConfigError(f"cron line {line!r} names another time zone than tz={tz!r}: give only one")
        zone = own_zone
    cron = Cron(respell(fields), zone)
    try:
        next(cron.slots(0))
    except CronSimError as error:
        reason = str(error)
        raise ConfigError(
            f"cron line {line!r}: {reason[:1].lower()}{reason[1:]}; write minute, hour, day, month and weekday, as "
            "'*/5 * * * *', with seconds before them if there are six fields"
        ) from None
    except StopIteration:
        raise ConfigError(f"cron line {line!r} can never fire") from None
    return cron


def read_zone(tz: object) -> tzinfo:
    """
    Raises:
        ConfigError: not a time zone.
    """
    zone = find_zone(tz)
    if zone is None:
        raise ConfigError(f"tz={tz!r} is no time zone: {ZONE_ADVICE}")
    return zone


def read_every(period: Duration) -> Every:
    """
    Raises:
        ConfigError: not a whole number of seconds, from a second to a year.
    """
    seconds = read_seconds(period)
    if seconds is None:
        raise ConfigError(f"every={period!r} is not a duration: write 30s, 5 min or 1h30m")
    period_s = round(seconds, 6)  # 1.1h is not exact as a float
    if not 1 <= period_s <= YEAR_S or period_s != int(period_s):
        raise ConfigError(f"every={period!r}: use whole seconds, from 1s to 366d")
    return Every(int(period_s))


def read_once(at: object, zone: tzinfo | None) -> Once:
    """A time that states no zone of its own is in `zone`. A fraction of a second is rounded up.

    Raises:
        ConfigError: not a time, or one without any zone.
    """
    if isinstance(at, bool):
        raise ConfigError(f"at={at!r}: {TIME_ADVICE}")
    time = at
    if zone is not None and isinstance(at, str | datetime) and not str(at).isdigit():
        with suppress(ValueError):
            local = datetime.fromisoformat(str(at).strip())
            if local.tzinfo is None:
                time = f"{local.isoformat()}[{zone}]"
    try:
        return Once(math.ceil(read_time_s(time)), zone or UTC)
    except ValueError as error:
        raise ConfigError(f"at={repr(at)[:80]}: {error}") from None


def check_rules(missed: object, overlap: object, placement: object) -> None:
    """
    Raises:
        ConfigError: not one of the rules.
    """
    if missed not in ("skip", "once", "all"):
        raise ConfigError(f"missed={missed!r}: use 'skip', 'once' or 'all'")
    if overlap not in ("skip", "queue", "allow"):
        raise ConfigError(f"overlap={overlap!r}: use 'skip', 'queue' or 'allow'")
    if placement == "local":
        raise ConfigError("placement='local': nobody receives the slots of a schedule; use 'spread' or 'primary'")
