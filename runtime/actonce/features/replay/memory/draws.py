"""The items and numbers that a rerun draws from memory, although another task has drawn them since. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

CURE = "draw it in a task of its own, and pass it on"


class Draws:
    """The draws of one run. Any thread."""

    def __init__(self, *, is_reopened: bool) -> None:
        self._is_reopened = is_reopened
        self.lost_items: set[tuple[str, str]] = set()
        """The names and members of the items that an earlier run has popped, and that another task has removed."""
        self.popped: set[tuple[str, str]] = set()
        self.added: Counter[str] = Counter()
        self.unproven: set[str] = set()
        """The counters that are read anew, although a finished step may have had their old values out of sight."""
        self._moves: dict[str, int] = {}

    def counter_moved(self, name: str, by: int) -> None:
        """Note what other tasks have added to a counter since an earlier run has read it."""
        self._moves[name] = by

    def _counters(self) -> set[str]:
        """Return those that this run and other tasks have moved in the same direction."""
        return {name for name, by in self._moves.copy().items() if by * self.added[name] > 0}

    def numbers(self) -> set[str]:
        """Return the counters from which to draw anew. Only a task that has failed has given its number back."""
        return self._counters() if self._is_reopened else set()

    def contested(self) -> set[str]:
        """Return all names from which to draw anew, unless a finished operation has had the old draw."""
        return self.numbers() | {name for name, _ in self.lost_items.copy()}

    def describe(self, kept: Collection[str]) -> list[tuple[str, str]]:
        """Return each of these names from which the run has made such a draw, with a line for the operator."""
        drawn = {name: "an item" for name, _ in self.lost_items & self.popped}
        drawn |= dict.fromkeys(self._counters(), "a number")
        return [
            (name, f"it has taken {what} from {name!r} as that was in an earlier run, and so has another task: {CURE}")
            for name, what in sorted(drawn.items())
            if name in kept
        ]
