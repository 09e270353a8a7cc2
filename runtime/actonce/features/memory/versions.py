"""A version of a name in memory: the writes that one read has seen. It holds no values. Pure."""

from __future__ import annotations

from typing import NamedTuple

from actonce.model.writes import Context, seen_before
from actonce_crdt import PlaceState


class NameVersion(NamedTuple):
    """Its fields are those of the `Wipe` that would delete this version."""

    seen: Context
    others: int
    spared: Context

    def has(self, author: str, stamp: int) -> bool:
        """Whether a write belongs to this version."""
        return stamp <= self._until(author) and (author, stamp) not in self.spared

    def is_current(self, state: PlaceState) -> bool:
        """Whether a place has not been written since."""
        return all(self.has(write.author, write.stamp) for write in state.live)

    def lacks(self, state: PlaceState) -> bool:
        """Whether a place was first written after this version, as far as its state tells."""
        writes = (*state.seen, *((entry.author, entry.stamp) for entry in state.live))
        return not any(self.has(*write) for write in writes)

    def limit(self, seen: Context, state: PlaceState) -> Context:
        """Lower the context of a write to a place, so that it replaces nothing newer than this version."""
        newer = tuple((write.author, write.stamp) for write in state.live if not self.has(write.author, write.stamp))
        return seen_before(seen, newer)

    def _until(self, author: str) -> int:
        return max(dict(self.seen).get(author, 0), self.others)
