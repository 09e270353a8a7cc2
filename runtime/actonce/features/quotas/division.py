"""How the cells of an agent divide its quotas.

Every cell has all the permits of a limit, and pays more of them for a call: with half of the slots, two for each unit.
So a share needs no transfer, and follows the layout that each member has stored. The price rises with the freeze, which
every member of the source has stored before the switch. The target then creates its permits with as many *spent* as the
source had, so that each of the two bears half of what was used before.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from actonce.core.cells import SLOTS
from actonce.features.quotas.leases import PARKED
from actonce.model.cell_refusals import Refusal
from actonce.model.quotas import QuotaSpec
from actonce.storage.hash_slots import HeldSlots
from actonce.storage.ledger import Ledger
from actonce_crdt import QuotaState, Share

SOURCE = "^"
"""Stands for the holder in the `Share` that tells a new cell what its source had spent. It holds no permits."""


@dataclass(frozen=True, slots=True)
class Price:
    """The permits that one unit costs. Splits halve, so both numbers are powers of two."""

    now: int = 1
    lasting: int = 1
    """Lower than `now` during a freeze, which may not end with a switch."""

    @classmethod
    def of(cls, slots: HeldSlots) -> Price:
        return cls(now=-(-SLOTS // max(1, len(slots.served))), lasting=-(-SLOTS // max(1, len(slots.owned))))


def spent_shares(ledger: Ledger) -> Iterator[Share]:
    """What the source of a split tells its target, once it has read all that its members wrote before they froze."""
    layout = ledger.slots.layout
    assert layout is not None
    for key, state in sorted(ledger.state.quotas.items()):
        if state.founded and state.shares:
            spent = _maybe_spent(state)
            yield Share(key, ledger.stamp(), ledger.name, SOURCE, seq=layout.epoch, open=spent, late=0, period=0)


def spent_by_source(state: QuotaState) -> int:
    """The permits that count as used when this cell first creates them."""
    share = state.shares.get(SOURCE)
    return share.open if share is not None and not state.founded else 0


def _maybe_spent(state: QuotaState) -> int:
    """All permits that are not certainly unused."""
    unsettled = {holder: share.open - share.late for holder, share in state.shares.items()}
    for (_, to), gift in state.gifts.items():
        unsettled[to] = unsettled.get(to, 0) + gift.late
    count = 0
    for holder, held in state.balances.items():
        used = held if PARKED in holder else unsettled.get(holder, 0)
        if used > 0 and (held > 0 or not state.taken(holder)):  # what was taken counts where it is now
            count += used
    return min(count, state.founded - state.destroyed)


def indivisible(quotas: Mapping[str, QuotaSpec], price: int) -> Iterator[Refusal]:
    """The limits of which a cell would have nothing at this price."""
    for spec in quotas.values():
        for resource in spec.resources:
            if resource.limit < price:
                yield Refusal(
                    f"{resource.key} is limited to {resource.limit}, so a cell with 1/{price} of the slots gets none",
                    f"raise that limit to {price} or more, with a longer window if need be",
                )
