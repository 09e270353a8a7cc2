"""The state of one roster version: the consensus steps taken so far, as a join-semilattice.

A majority of version n decides the voters of version n + 1 by single-decree Paxos (Lamport: "Paxos made simple", 2001).
Each step is an entry, so it is persisted and replicated like any other:

act      author    meaning
    propose  anybody   opens a ballot and asks voters to accept nothing from a lower one
    promise  voter     agrees, and reports the `voters` it accepted in ballot `over`
    offer    proposer  a majority promised: accept these `voters` (those of the highest accepted ballot, if any)
    accept   voter     accepts the offer
    active   voter     a majority of the previous version accepted `voters`, and the author has read all its grants

For each (act, author, journal) the entry with the highest ballot is kept.
"""

from dataclasses import dataclass

from .entries import Roster
from .lattice import each_greatest


@dataclass(frozen=True, slots=True)
class RosterState:
    """The joined state of one roster version, sorted by (act, author, journal)."""

    steps: tuple[Roster, ...] = ()


def join(a: RosterState, b: RosterState) -> RosterState:
    """Least upper bound: commutative, associative, idempotent. Both must be states of the same version."""
    return RosterState(each_greatest(a.steps, b.steps, _name, _order))


def lift(record: Roster) -> RosterState:
    """The state that one entry alone stands for."""
    return RosterState((record,))


def _name(step: Roster) -> tuple[str, ...]:
    return step.act, step.author, step.journal


def _order(step: Roster) -> tuple[int | str, ...]:
    return *step.ballot, step.stamp
