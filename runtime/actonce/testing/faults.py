"""The faults that `explore` tries, and the points at which each applies."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from actonce.core.errors import ConfigError
from actonce.testing.points import Points

DEFAULT_KINDS = ("crash", "cut", "offline", "fail", "slow", "rerun", "repair", "disk")
KINDS = (*DEFAULT_KINDS, "cancel", "alone")


class Fault(NamedTuple):
    """One kind of fault at one point, such as "crash during post room#2"."""

    kind: str
    point: str

    def __str__(self) -> str:
        return f"{self.kind} {self.point}"

    @property
    def is_at_call(self) -> bool:
        """Whether it hits the call of a function or a sink, and not the writing of its record.

        An action's intent is replicated before its call. A cut or a rerun comes earlier, while no peer knows of it.
        """
        moment, operation, *_ = self.point.split()
        if self.kind in ("fail", "slow"):
            return True
        if self.kind == "disk" or operation not in ("post", "effect"):
            return False
        return moment == "during" or (moment == "before" and self.kind not in ("cut", "alone", "rerun"))


def check_kinds(kinds: Iterable[str], *, is_pair: bool) -> list[str]:
    """Return the kinds to try. Raises `ConfigError` if one is unknown or cannot happen, or there is none."""
    found = list(dict.fromkeys([kinds] if isinstance(kinds, str) else kinds))
    if not found or not set(found) <= set(KINDS):
        raise ConfigError(f"{found!r} are no faults: choose from {', '.join(KINDS)}")
    if "alone" in found and not is_pair:
        raise ConfigError("only a replica of a pair can go on alone: pass replicas=2")
    if is_pair and "cut" in found and "alone" not in found:  # either side of a cut may win the tie
        found.insert(found.index("cut") + 1, "alone")
    return found


def parse_fault(text: str, *, is_pair: bool) -> Fault:
    """Read the name of a trial. Raises `ConfigError`."""
    kind, _, point = str(text).partition(" ")
    check_kinds([kind], is_pair=is_pair)
    Points().add_trap(point)
    if kind == "repair" and not point.startswith("after"):
        raise ConfigError(f"{text!r} is no trial: a repair comes after an operation, as in 'repair after post room'")
    if kind == "slow" and not point.startswith(("before post", "before effect")):
        raise ConfigError(f"{text!r} is no trial: a service is slow before it acts, as in 'slow before post room'")
    return Fault(kind, point)


def list_faults(
    kinds: Iterable[str], *, points: list[str], calls: list[str], actions: list[str], repairs: list[str]
) -> Iterator[Fault]:
    """Yield the faults for a scenario whose calm run has passed these points of records, of calls and of repairs.

    `actions` are the points before those posts and effects that have returned.
    """
    at_record, at_call = set(points), set(calls)
    # A disk stays slow, so one trial covers the whole scenario. Slow commits also shift its races, so each
    # cancellation gets a trial in which it begins on time.
    cancellations = [point for point in points[1:] if point.startswith("before step ctx.cancel")]
    own_points = {"slow": actions, "repair": repairs, "disk": [*points[:1], *cancellations]}
    for kind in kinds:
        if kind in own_points:
            yield from (Fault(kind, point) for point in own_points[kind])
            continue
        for point in dict.fromkeys([*points, *calls]):
            fault = Fault(kind, point)
            is_passed = point in (at_call if fault.is_at_call else at_record)
            if is_passed and (kind != "rerun" or point.startswith("before")):
                yield fault
