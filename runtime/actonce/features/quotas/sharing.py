"""Permit allocation policy: target shares and the transfers towards them. Pure; no choice here affects safety.

Every replica computes the same plan from the transfer matrix and the reported demands, so a giver need not be asked.
Where views differ, the next round corrects it.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

NO_CALLS: Mapping[str, int] = MappingProxyType({})


def targets(capacity: int, demands: Mapping[str, int], calls: Mapping[str, int] = NO_CALLS) -> dict[str, int]:
    """Max-min fair shares that add up to `capacity`; ties go by name.

    Args:
        calls: the amount that each holder's first queued call requests, longest-waiting first. If a fair share
            is too small for one of them they take turns: each gets its amount in this order while permits last,
            and the rest is shared. Otherwise no call could ever start.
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
    """The transfers that `me` should make now.

    Args:
        held: the permits of every connected holder.
        wanted: the result of `targets`; a missing holder wants none.
        queued: how many each is waiting for. These holders are served first, and at once.
        idle_step: the smallest shortfall worth a transfer when no call is waiting.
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
