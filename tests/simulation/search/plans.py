"""Draws the faults of a program's trials, as data."""

import random
from collections import defaultdict
from dataclasses import dataclass, replace
from enum import StrEnum


class Place(StrEnum):
    """What a replica does at a point."""

    ACTION = "post or effect of a turn"
    CALL = "other outside call"
    STATEMENT = "statement of the chore, or start of a page"
    WRITE = "append of own entries"
    COPY = "append of other rows"


class Kind(StrEnum):
    CUT = "cut"
    OFFLINE = "cut, and calls fail at once"
    TIMEOUT = "cut, and calls time out"
    SLEEP = "cut, and the process stands still"
    CRASH = "crash"
    LEAVE = "graceful stop"
    NONE = "no fault"


CUTS = (Kind.CUT, Kind.OFFLINE, Kind.TIMEOUT, Kind.SLEEP)
KINDS = {Kind.CUT: 4, Kind.OFFLINE: 4, Kind.TIMEOUT: 1, Kind.SLEEP: 1, Kind.CRASH: 3, Kind.LEAVE: 1}
PLACES = {
    (Place.ACTION, True): 35,
    (Place.CALL, True): 20,
    (Place.WRITE, True): 35,
    (Place.STATEMENT, True): 20,
    (Place.CALL, False): 5,
    (Place.WRITE, False): 8,
    (Place.COPY, True): 1,
    (Place.COPY, False): 1,
}
"""How likely a fault is at each place, on the holder or another replica. So further appends move no fault at a call."""


class Heal(StrEnum):
    """When a cut ends, or a crashed replica restarts."""

    EARLY = "before the takeover"
    SUCCESSOR = "during the successor's run"
    REPLAY = "after the successor's last operation, and before one more replay"
    NEXT_TURN = "after the next turn"
    END = "at the end"


@dataclass(frozen=True)
class Point:
    replica: str
    place: Place
    is_holder: bool
    """Whether this replica was the last to begin a turn's handler, or is at a statement of the chore."""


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
    strikes_peer: bool = False
    """Whether it strikes the last other member instead, which is the witness if there is one."""


@dataclass(frozen=True)
class Cancel:
    """A user cancels the current turn, this long after the first fault."""

    delay_s: float
    is_at_victim: bool
    """Whether the user asks the replica that the fault has struck, rather than any member."""


@dataclass(frozen=True)
class Plan:
    point: int
    first: Fault
    heal: Heal
    heal_after: int = 0
    """For `Heal.SUCCESSOR`: how many of its writes and calls the successor makes before the heal."""
    second: Fault | None = None
    second_after: int = 0
    """How many more the holder makes before the second fault strikes it. With 0, the majority changes sides at once."""
    cancel: Cancel | None = None


def draw_fault(rng, voters):
    kind = rng.choices(list(KINDS), list(KINDS.values()))[0] if voters > 1 else Kind.CRASH
    reach = rng.choice((None, None, None, 0, 1, rng.randrange(voters), voters - 1))
    return Fault(kind=kind, reach=reach, has_companion=voters >= 5 and rng.random() < 0.7, seed=rng.randrange(1000))


def draw_plan(rng, point, voters):
    heal = rng.choices(list(Heal), (1, 4, 4, 1, 1))[0] if voters > 1 else Heal.EARLY
    has_second = rng.random() < {Heal.SUCCESSOR: 0.7, Heal.EARLY: 0.3}.get(heal, 0)
    plan = Plan(
        point=point,
        first=draw_fault(rng, voters),
        heal=heal,
        heal_after=rng.choice((0, 1, 1, 2, 2, 3, 4, 5, 7)),
        second=draw_fault(rng, voters) if has_second else None,
        second_after=rng.choice((0, 0, 0, 1, 2, 3, 5)),
    )
    # Others stand in for a replica that has left, so a cut would rightly run its unguarded bystander on both sides.
    return replace(plan, second=None) if plan.first.kind is Kind.LEAVE else plan


def with_cancel(rng, plan):
    """Add a cancellation, which meets the plan's fault, the same fault on a peer, or none."""
    first = rng.choice((plan.first, replace(plan.first, strikes_peer=True), replace(plan.first, kind=Kind.NONE)))
    delay_s = rng.choice((0.0, 0.0, 0.02, 0.0 if first.kind is Kind.NONE else 0.6))
    return replace(plan, first=first, cancel=Cancel(delay_s, is_at_victim=rng.random() < 0.6))


def without_cuts(plan):
    """Replace a plan's faults by one crash. Without the guard, both sides of a cut may act."""
    return replace(plan, first=replace(plan.first, kind=Kind.CRASH), second=None)


def sample_plans(seed, points, voters, count):
    """Yield plans at random points. A larger sample begins with the smaller one."""
    groups = defaultdict(list)
    for number, point in enumerate(points):
        groups[point.place, point.is_holder].append(number)
    weights = [weight if place in groups else 0 for place, weight in PLACES.items()]
    for trial in range(count):
        rng = random.Random(f"plan/{seed}/{trial}")
        group = groups[rng.choices(list(PLACES), weights)[0]]
        plan = draw_plan(rng, group[int(rng.random() * len(group))], voters)
        yield with_cancel(rng, plan) if rng.random() < 0.35 else plan


def every_plan(seed, points, voters):
    """Yield a cut and a crash, both before and after each point. The rest of each plan is random."""
    rng = random.Random(f"plans/{seed}")
    for point in range(len(points)):
        for reach in (None, rng.randrange(voters)):
            cuts = [rng.choice(CUTS)] if voters > 1 else []
            for kind in (*cuts, Kind.CRASH):
                plan = draw_plan(rng, point, voters)
                yield replace(plan, first=replace(plan.first, kind=kind, reach=reach))
