"""The numbered invariants of the protocol, and what a replica does when it is about to break one.

Each is asserted right before the act that depends on it, apart from the code that decides on that act:

    if grant.epoch >= epoch:
        invariants.violated(Invariant.ONE_CLAIMANT, f"epoch {epoch} of {task!r} is taken")

The error stops the replica, and the others take its tasks over. That is better than acting twice, but it must never
happen to a correct replica. So an assertion only checks this replica's own decision, and never what a peer has sent:
one bad entry could otherwise stop every replica. Nor may the passing of time make a true condition false.

These are not `assert` statements, since `python -O` would remove those. `runtime/docs/internals/protocol.md` states
each invariant, with its checker in the simulator and its planted bug.
"""

from __future__ import annotations

from enum import IntEnum


class Invariant(IntEnum):
    """The value is the number on the page of the protocol."""

    DURABLE_BEFORE_GOSSIP = 1
    LOGS_WITHOUT_GAPS = 2
    ACKNOWLEDGED_IS_KEPT = 3
    ONE_OWNER = 4
    ONE_CLAIMANT = 5
    HOLDER_STOPS_FIRST = 6
    ONE_ROSTER = 7
    STEP_IS_SAVED = 8
    INTENT_BEFORE_EFFECT = 9
    ONE_HISTORY = 10
    TURNS_IN_ORDER = 11
    ENDED_STAYS_ENDED = 12


class InvariantViolated(AssertionError):
    """This replica was about to break a rule of the protocol. It is a bug in Actonce."""

    def __init__(self, invariant: Invariant, evidence: str) -> None:
        super().__init__(
            f"invariant {invariant.value} ({invariant.name}) would be violated: {evidence}. This is a bug in Actonce, "
            "so please report it. The replica may be started again."
        )
        self.invariant = invariant


def violated(invariant: Invariant, evidence: str) -> None:
    """Raise `InvariantViolated`. Tests switch this off, to see that a planted bug also shows without its assertion."""
    raise InvariantViolated(invariant, evidence)
