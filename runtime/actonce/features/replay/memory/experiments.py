"""Finds out by experiment whether a replay's finished operations need old memory. Pure.

A finished step may get other input in a replay because memory has changed, or because its prompt holds the time. Old
memory helps only in the first case. So the handler is replayed up to three times, each time up to its first new
operation:

| Run | Reads | Gives the step, for example |
|---|---|---|
| first | current memory | "Sum up 3 notes at 10:00:01" |
| second | old memory | "Sum up 2 notes at 10:00:02" |
| third | current memory | "Sum up 3 notes at 10:00:03" |

The first run is the *control*: the words in which it differs from the third vary by themselves, and do not count. If
the second run differs from the third in any other word, as it does here, old memory is needed. `reads.py` starts the
runs, and ends the experiment early where it can.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from operator import is_

from actonce.features.replay.identity import WholeInput

_WORDS = re.compile(rb"[0-9A-Za-z]{1,32}|.", re.DOTALL)
"""Splits an input into words and single other characters. A long word is cut up, so a change in its length counts."""

Inputs = Mapping[str, WholeInput]
"""By their ids, what a run has given to the finished operations that cannot be shown to have had that input."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemoryExperiment:
    """What one run of an experiment tells the next. It is not stored, so a failover starts the experiment anew."""

    names: Collection[str] = ()
    """The names in memory of which the second run gets the old versions."""
    first: Inputs | None = None
    """The inputs of the first run, once that has ended."""
    second: Inputs | None = None
    """The inputs of the second run, once that has ended."""
    versions: Collection[object] = ()
    """The current versions of those names, as the first run has found them."""
    restarts: int = 0
    """Outside an experiment: how many runs in a row have ended by pinning memory."""

    def has_new_objects(self, inputs: Inputs) -> bool:
        """Whether an operation gets other objects than in the first run. Those may hold anything."""
        if self.first is None:
            return False
        for operation, first_input in self.first.items():
            if operation in inputs and not _are_identical(first_input.objects, inputs[operation].objects):
                return True
        return False

    def is_old_memory_needed(self, third: Inputs, versions: Collection[object]) -> bool:
        """Judge the experiment, given the inputs of its third run and the versions that this has found."""
        assert self.first is not None
        assert self.second is not None
        # If memory has changed again, the first run is no control. The third takes its place, so every word counts.
        control = self.first if versions == self.versions else third
        reached_by_both = self.second.keys() & third.keys()
        if not control.keys() <= reached_by_both:  # the handler takes another path
            return True
        return not all(_is_alike(control[key].data, self.second[key].data, third[key].data) for key in control)


def _are_identical(first: tuple[object, ...], second: tuple[object, ...]) -> bool:
    return len(first) == len(second) and all(map(is_, first, second))


def _is_alike(first: bytes, second: bytes, third: bytes) -> bool:
    """Whether the second input differs only in words in which the other two differ from each other."""
    if second == third:
        return True
    first_words, second_words, third_words = map(_WORDS.findall, (first, second, third))
    if not len(first_words) == len(second_words) == len(third_words):
        return False
    for in_first, in_second, in_third in zip(first_words, second_words, third_words, strict=True):
        varies_by_itself = in_first != in_third and in_second.isalnum()
        if in_second != in_third and not varies_by_itself:
            return False
    return True
