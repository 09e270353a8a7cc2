"""Draws the faults of a program's trials, as data."""

import random
from dataclasses import dataclass, replace
from enum import StrEnum


class Place(StrEnum):
    """What a replica does at a point."""

    CALL = "outside call"
    WRITE = "append of own entries"
    COPY = "append of other rows"


class Kind(StrEnum):
    CUT = "cut"
    OFFLINE = "cut, and calls fail at once"
    TIMEOUT = "cut, and calls time out"
    CRASH = "crash"


class Heal(StrEnum):
    """When a cut ends, or a crashed replica restarts."""

    EARLY = "before the takeover"
    SUCCESSOR = "during the successor's run"
    NEXT_TURN = "after the next turn"
    END = "at the end"


@dataclass(frozen=True)
class Point:
    replica: str
    place: Place
    is_holder: bool
    """Whether this replica was the last to begin a turn's handler."""

    @property
    def weight(self):
        """How likely a sample is to have this point. Faults at calls most often change a handler's path."""
        if self.place is Place.COPY:
            return 1
        if self.place is Place.CALL and self.is_holder:
            return 350
        return 100 if self.is_holder else 15


@dataclass(frozen=True)
class Fault:
    kind: Kind
    reach: int | None
    """None strikes before the append or call. A number strikes once the service has acted, or once the append is on
    disk and was sent to this many peers."""
    has_companion: bool
    """Whether, of five voters, a second one is on the minority's side of a cut."""
    seed: int
    """Chooses those peers."""


@dataclass(frozen=True)
class Plan:
    point: int
    first: Fault
    heal: Heal
    heal_after: int
    """For `Heal.SUCCESSOR`: how many of its writes and calls the successor makes before the heal."""
    second: Fault | None
    second_after: int
    """How many more the holder makes before the second fault strikes it. With 0, the majority changes sides at once."""


def draw_fault(rng, voters):
    kind = rng.choices(list(Kind), (2, 4, 1, 2))[0] if voters > 1 else Kind.CRASH
    reach = rng.choice((None, None, None, 0, 1, rng.randrange(voters), voters - 1))
    return Fault(kind=kind, reach=reach, has_companion=voters >= 5 and rng.random() < 0.7, seed=rng.randrange(1000))


def draw_plan(rng, point, voters):
    heal = rng.choices(list(Heal), (1, 5, 2, 2))[0] if voters > 1 else Heal.EARLY
    has_second = rng.random() < {Heal.SUCCESSOR: 0.7, Heal.EARLY: 0.3}.get(heal, 0)
    return Plan(
        point=point,
        first=draw_fault(rng, voters),
        heal=heal,
        heal_after=rng.choice((0, 1, 1, 2, 2, 3, 4, 5, 7)),
        second=draw_fault(rng, voters) if has_second else None,
        second_after=rng.choice((0, 0, 0, 1, 2, 3, 5)),
    )


def sample_plans(seed, points, voters, count):
    """Yield plans at random points. A larger sample begins with the smaller one."""
    rng = random.Random(f"plans/{seed}")
    weights = [point.weight for point in points]
    for _ in range(count):
        yield draw_plan(rng, rng.choices(range(len(points)), weights)[0], voters)


def every_plan(seed, points, voters):
    """Yield a cut and a crash, both before and after each point. The rest of each plan is random."""
    rng = random.Random(f"plans/{seed}")
    for point in range(len(points)):
        for reach in (None, rng.randrange(voters)):
            cuts = [rng.choice((Kind.CUT, Kind.OFFLINE, Kind.TIMEOUT))] if voters > 1 else []
            for kind in (*cuts, Kind.CRASH):
                plan = draw_plan(rng, point, voters)
                yield replace(plan, first=replace(plan.first, kind=kind, reach=reach))
