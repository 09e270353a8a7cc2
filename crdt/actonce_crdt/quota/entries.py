"""Quota entries. Their meaning and join are in `state`."""

from actonce_crdt.facts import Count, Fact, Key


class Gift(Fact, frozen=True, tag="gift"):
    """A running total: `giver` has transferred `total` permits to `to`, `late` of them while still in use.

    Holders are written ``name/journal``. A transfer from a holder to itself records the permits it founded.
    """

    giver: Key
    to: Key
    total: Count
    late: Count


class Share(Fact, frozen=True, tag="share"):
    """A holder's `seq`-th usage report: `open` of its permits may be in use in `period` (0: no calendar).

    `late` counts the permits that it received while in use and whose use has since ended.
    """

    holder: Key
    seq: Count
    open: Count
    late: Count
    period: Count
    away: Count = 0
    """Upper bound on the holder's total outgoing transfers until its next report."""
    lease_ms: Count = 0
    """How long the holder keeps using permits after a majority last answered it; 0 for no limit."""


class Lapse(Fact, frozen=True, tag="lapse"):
    """A voter's statement that the lease of `holder` on its permits of quota `key` has expired.

    The author, with this journal and roster version, has not heard from the holder for the length of the lease. It no
    longer vouches for the use of those permits until this `session` is reconciled.
    """

    holder: Key
    session: Count
    journal: Key
    roster: Count


class Cool(Fact, frozen=True, tag="cool"):
    """The provider asked for a pause of `for_ms` milliseconds, and is used at `factor` thousandths of the limit."""

    for_ms: Count
    factor: Count
