"""Finds the items and numbers that a replay draws from memory, although another task has drawn them since. Pure.

To *draw* is to take something that only one task should get: to pop an item from a list, or to move a counter and use
its value, as for an invoice number. Suppose that a task pops voucher A and waits. The pop takes effect only when the
task succeeds, so another task pops A meanwhile. If the replay were given its old memory, both would have that voucher.

So `reads.py` lets a replay draw anew where it can. Where a finished operation has used the old draw, the replay keeps
it, and the operator is told. `features/memory/transaction.py` reports the draws. A *name* is that of a list or a
counter in memory, and a *member* is the id of one item in a list.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

CURE = "draw it in a task of its own, and pass it on"


class Draws:
    """The draws of one run. Any thread may use it, so its collections are copied before a loop over them."""

    def __init__(self, *, is_reopened: bool) -> None:
        self._is_reopened = is_reopened
        """An operator has retried the task after it had failed."""
        self.lost_items: set[tuple[str, str]] = set()
        """The names and members of the items that an earlier run has popped, and that another task has removed."""
        self.popped: set[tuple[str, str]] = set()
        """The names and members of the items that this run has popped."""
        self.added: Counter[str] = Counter()
        """What this run has added to each counter."""
        self.unproven: set[str] = set()
        """The counters that are read anew, although a finished step may have used the old value in hidden input."""
        self._moves: dict[str, int] = {}
        """What other tasks have added to each counter since an earlier run has read it."""

    def counter_moved(self, name: str, by: int) -> None:
        """Note what other tasks have added to a counter since an earlier run has read it."""
        self._moves[name] = by

    def _counters(self) -> set[str]:
        """Return the counters that this run and other tasks have moved in the same direction.

        If both have added 1 to a counter that stood at 41, both would use the number 42.
        """
        return {name for name, by in self._moves.copy().items() if by * self.added[name] > 0}

    def numbers(self) -> set[str]:
        """Return the counters from which to draw anew.

        There are none without an operator's retry, since only a task that has failed has given its number back.
        """
        return self._counters() if self._is_reopened else set()

    def contested(self) -> set[str]:
        """Return all names from which to draw anew, unless a finished operation has had the old draw."""
        return self.numbers() | {name for name, _ in self.lost_items.copy()}

    def describe(self, kept: Collection[str]) -> list[tuple[str, str]]:
        """Return each name from which this run and another task have drawn the same, with a line for the operator.

        Args:
            kept: the names of which this run has been given old versions.
        """
        drawn = {name: "an item" for name, _ in self.lost_items & self.popped}
        drawn |= dict.fromkeys(self._counters(), "a number")
        return [
            (name, f"it has taken {what} from {name!r} as that was in an earlier run, and so has another task: {CURE}")
            for name, what in sorted(drawn.items())
            if name in kept
        ]
