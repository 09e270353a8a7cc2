"""Permit allocation policy: target shares and the transfers towards them. Pure; no choice here affects safety.

Every replica computes the same plan from the transfer matrix and the reported demands, so a giver need not be asked.
Where views differ, the next round corrects it.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

NO_CALLS: Mapping[str, int] = MappingProxyType({})


def targets(capacity: int, demands: Mapping[str, int], calls: Mapping[str, int] = NO_CALLS) -> dict[str, int]:
    """Max-min fair shares of `capacity`, which they add up to; ties go by name.

    Args:
        calls: how many the first call in line at some of them asks for, the one that waited longest first. Where a fair
            share is too little for one of them, they take turns: each gets that many in this order, as far as there are
            any, and the rest is shared. Else nobody could ever begin.
    """
    shares = _fair(capacity, demands)
    if all(shares[name] >= count for name, count in calls.items()):
        return shares
    turns: dict[str, int] = {}
    for name, count in calls.items():
        if count <= capacity - sum(turns.values()):
            turns[name] = count
    rest = {name: max(0, demand - turns.get(name, 0)) for name, demand in demands.items()}
    return {name: turns.get(name, 0) + share for name, share in _fair(capacity - sum(turns.values()), rest).items()}


def _fair(capacity: int, demands: Mapping[str, int]) -> dict[str, int]:
    """Nobody gets less than an equal part, unless it needs less; what nobody needs is divided equally."""
    shares = dict.fromkeys(sorted(demands), 0)
    left = capacity
    for count, name in enumerate(sorted(demands, key=lambda name: (demands[name], name))):
        fair = left // (len(demands) - count)
        shares[name] = min(demands[name], fair)
        left -= shares[name]
    for count, name in enumerate(list(shares)):
        part = -(-left // (len(shares) - count))
        shares[name] += part
        left -= part
    return shares


def gifts(
    me: str,
    held: Mapping[str, int],
    wanted: Mapping[str, int],
    queued: Mapping[str, int],
    *,
    idle_step: int,
) -> dict[str, int]:
    """What `me` should give to whom now.

    Args:
        held: permits of everybody in touch.
        wanted: what `targets` says; nothing for who is not in it.
        queued: how many each waits for: these are helped first, and at once.
        idle_step: a shortage of nobody who waits is worth a transfer from this size on.
    """
    surplus = {name: max(0, held[name] - wanted.get(name, 0)) for name in held}
    missing = {name: max(0, wanted.get(name, 0) - held[name]) for name in held if name != me}
    urgent = {name: count for name, count in missing.items() if count and queued.get(name, 0)}
    lack = urgent or {name: count for name, count in missing.items() if count >= idle_step}
    mine = surplus.get(me, 0)
    everybody = sum(surplus.values())
    given: dict[str, int] = {}
    for name in sorted(lack):
        # In proportion to what all others could give, rounded up; so that not everybody gives everything.
        count = min(mine, -(-lack[name] * surplus[me] // max(1, everybody)))
        if count > 0:
            given[name] = count
            mine -= count
    return given
