"""A version of a name in memory: the writes that one read has seen. It holds no values. Pure."""

from __future__ import annotations

from typing import NamedTuple

from actonce.model.writes import Context, seen_before
from actonce_crdt import CellState


class NameVersion(NamedTuple):
    """Its fields are those of the `Wipe` that would delete this version."""

    seen: Context
    others: int
    spared: Context

    def has(self, author: str, stamp: int) -> bool:
        """Whether a write belongs to this version."""
        return stamp <= self._until(author) and (author, stamp) not in self.spared

    def is_current(self, state: CellState) -> bool:
        """Whether a place has not been written since."""
        return all(self.has(cell.author, cell.stamp) for cell in state.live)

    def lacks(self, state: CellState) -> bool:
        """Whether a place was first written after this version, as far as its state tells."""
        writes = (*state.seen, *((cell.author, cell.stamp) for cell in state.live))
        return not any(self.has(*write) for write in writes)

    def limit(self, seen: Context, state: CellState) -> Context:
        """Lower the context of a write to a place, so that it replaces nothing newer than this version."""
        newer = tuple((cell.author, cell.stamp) for cell in state.live if not self.has(cell.author, cell.stamp))
        return seen_before(seen, newer)

    def _until(self, author: str) -> int:
        return max(dict(self.seen).get(author, 0), self.others)
