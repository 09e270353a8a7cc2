"""Permits for a limited resource, as the transfer matrix of a bounded counter (Balegas et al., arXiv 1503.09052).

A *resource* is one limit (say 60 requests a minute) and has that many permits. A *holder* is one journal of one
replica, ``name/journal``; a replica that lost its disk is a new holder with none of the old one's permits. For each
(giver, receiver) the matrix holds the total transferred, which only grows and which only the giver writes. A transfer
from a holder to itself creates ("founds") the permits. For every holder:

held = founded by it + received - given

Permits that a majority reclaimed from a dead holder are recorded under the giver ``holder!``, apart from its own
transfers.

Permits are moved, never created, and a holder's transfer is on its own disk before any peer learns of it. The permits
that all holders believe they hold therefore never exceed those founded, under any partition or crash.

field    keeps                                            why
    gifts    for each (giver, receiver) the largest total     only the giver writes it, and it only grows
    shares   for each holder the largest seq                  a single-writer register
    lapses   for each (holder, voter, journal) the largest    a voter's withdrawal is permanent
             (session, roster)
    cool     the latest end, then (stamp, author)             everyone obeys the longest cool-down
    factor   the largest (stamp, author)                      the provider's latest rate-limit response
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any

from actonce_crdt.entries import QuotaRecord
from actonce_crdt.lattice import greatest, greatest_by_key

from .entries import Cool, Gift, Lapse, Share

_NONE: Mapping[Any, Any] = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class QuotaState:
    """The joined state of one resource."""

    gifts: Mapping[tuple[str, str], Gift] = field(default_factory=lambda: _NONE)
    """(giver, receiver) -> the newest gift."""
    shares: Mapping[str, Share] = field(default_factory=lambda: _NONE)
    """Holder -> its latest `Share`."""
    cool: Cool | None = None
    factor: Cool | None = None
    lapses: Mapping[tuple[str, str, str], Lapse] = field(default_factory=lambda: _NONE)
    """(holder, voter, journal of the voter) -> the newest."""

    def held(self, holder: str) -> int:
        """The permits of `holder`, as known here.

        For a remote holder this may be stale or even negative: a transfer can arrive before the one that funded it.
        """
        balance = 0
        for (giver, to), gift in self.gifts.items():
            balance += gift.total * ((to == holder) - (giver.removesuffix(TAKEN) == holder and to != giver))
        return balance

    @property
    def balances(self) -> dict[str, int]:
        """`held` for every past or present holder, computed in one pass because there may be thousands."""
        found = dict.fromkeys(self.holders, 0)
        for (giver, to), gift in self.gifts.items():
            if to in found:
                found[to] += gift.total
            if to != giver and (source := giver.removesuffix(TAKEN)) in found:
                found[source] -= gift.total
        return found

    def late(self, holder: str) -> int:
        """How many of the permits that `holder` ever received were still in use when transferred."""
        return sum(gift.late for (giver, to), gift in self.gifts.items() if to == holder)

    def received(self, holder: str) -> int:
        """Total permits that `holder` founded or received."""
        return sum(gift.total for (_, to), gift in self.gifts.items() if to == holder)

    def given(self, holder: str) -> int:
        """Total permits that `holder` itself transferred away, as known here."""
        return sum(gift.total for (giver, to), gift in self.gifts.items() if giver == holder != to)

    def taken(self, holder: str) -> int:
        """Total permits reclaimed from `holder`, as known here."""
        return sum(gift.total for (giver, _), gift in self.gifts.items() if giver == holder + TAKEN)

    @property
    def founded(self) -> int:
        """Total permits ever created."""
        return sum(gift.total for (giver, to), gift in self.gifts.items() if giver == to)

    @property
    def destroyed(self) -> int:
        """Permits destroyed because a limit was lowered."""
        return sum(gift.total for (_, to), gift in self.gifts.items() if to == NOBODY)

    @property
    def holders(self) -> list[str]:
        """Every past or present holder, sorted."""
        return sorted({holder.removesuffix(TAKEN) for pair in self.gifts for holder in pair} - {NOBODY})

    def records(self) -> list[QuotaRecord]:
        """Entries whose join is this state: enough to write it down again."""
        found: dict[QuotaRecord, None] = {}
        for gift in self.gifts.values():
            found[gift] = None
        for share in self.shares.values():
            found[share] = None
        for lapse in self.lapses.values():
            found[lapse] = None
        for cool in (self.cool, self.factor):
            if cool is not None:
                found[cool] = None
        return list(found)


NOBODY = "-"
"""The receiver of permits that are destroyed."""
TAKEN = "!"
"""Suffix of a giver whose permits were reclaimed by others."""


def join(a: QuotaState, b: QuotaState) -> QuotaState:
    """Least upper bound: commutative, associative, idempotent. Both must be states of the same resource."""
    return QuotaState(
        greatest_by_key(a.gifts, b.gifts, _gift_order),
        greatest_by_key(a.shares, b.shares, _share_order),
        greatest(a.cool, b.cool, _cool_order),
        greatest(a.factor, b.factor, _factor_order),
        greatest_by_key(a.lapses, b.lapses, _lapse_order),
    )


def lift(record: QuotaRecord) -> QuotaState:
    """The state that one entry alone stands for."""
    match record:
        case Gift():
            return QuotaState(gifts={(record.giver, record.to): record})
        case Share():
            return QuotaState(shares={record.holder: record})
        case Lapse():
            return QuotaState(lapses={(record.holder, record.author, record.journal): record})
        case Cool():
            return QuotaState(cool=record, factor=record)


def ends_ms(cool: Cool) -> int:
    """Unix milliseconds, by its author's clock, when a cool-down ends."""
    return (cool.stamp >> 16) + cool.for_ms


def _gift_order(gift: Gift) -> tuple[int | str, ...]:
    return gift.total, gift.late, gift.stamp, gift.author


def _share_order(share: Share) -> tuple[int | str, ...]:
    return share.seq, share.stamp, share.author


def _lapse_order(lapse: Lapse) -> tuple[int | str, ...]:
    return lapse.session, lapse.roster, lapse.stamp, lapse.author


def _cool_order(cool: Cool) -> tuple[int | str, ...]:
    return ends_ms(cool), cool.stamp, cool.author


def _factor_order(cool: Cool) -> tuple[int | str, ...]:
    return cool.stamp, cool.author
