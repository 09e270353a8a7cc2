"""Finds out by experiment whether a rerun's finished operations need old memory. Pure.

A finished step may get other input because memory has changed, or because its prompt holds the time. So the handler is
replayed three times, each time up to its first new operation: with current memory, with the old, and with current
memory again. The words that differ between the first and the third run vary by themselves, and do not count.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from operator import is_

from actonce.features.replay.identity import WholeInput

_WORDS = re.compile(rb"[0-9A-Za-z]{1,32}|.", re.DOTALL)
"""A long word is cut up, so that a change in its length counts."""

Inputs = Mapping[str, WholeInput]
"""By their ids, what a run has given to the finished operations that cannot be shown to have had that input."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemoryExperiment:
    """What one run tells the next. It is not stored, so a successor begins anew."""

    names: Collection[str] = ()
    """Those that the second run reads as they were."""
    first: Inputs | None = None
    second: Inputs | None = None
    versions: Collection[object] = ()
    """Of the memory that the first run has found."""
    restarts: int = 0
    """Outside an experiment: how many runs in a row have ended by pinning memory."""

    def has_new_objects(self, inputs: Inputs) -> bool:
        """Whether an operation gets other objects than in the first run. Those may hold anything."""
        pairs = ((one.objects, inputs[key].objects) for key, one in (self.first or {}).items() if key in inputs)
        return any(len(first) != len(now) or not all(map(is_, first, now)) for first, now in pairs)

    def is_old_memory_needed(self, third: Inputs, versions: Collection[object]) -> bool:
        """Judge the experiment by its last run. The first run is a control only if it has found the same memory."""
        assert self.first is not None
        assert self.second is not None
        control = self.first if versions == self.versions else third
        if not control.keys() <= self.second.keys() & third.keys():  # the handler takes another path
            return True
        return not all(_is_alike(control[key].data, self.second[key].data, third[key].data) for key in control)


def _is_alike(first: bytes, second: bytes, third: bytes) -> bool:
    """Whether the second input differs only in words in which the other two differ from each other."""
    if second == third:
        return True
    before, old, after = map(_WORDS.findall, (first, second, third))
    if not len(before) == len(old) == len(after):
        return False
    differences = (words for words in zip(before, old, after, strict=True) if words[1] != words[2])
    return all(earlier != later and word.isalnum() for earlier, word, later in differences)
