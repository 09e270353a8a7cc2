"""The replicated state of agent memory: value locations and counters.

A location (`place`) is an optimised multi-value register (Almeida, Baquero, Goncalves, Preguica, Fonte: "Scalable and
accurate causality tracking for eventually consistent stores", 2014). A write replaces exactly the writes its author had
seen, so concurrent values coexist until a writer that has seen them all replaces them. A write is identified by
(author, stamp). The causal context needs only one stamp per author, because an author's stamps only grow.

A register is one location. A set has one per member, a map one per field and a list one per item. Reads ignore
concurrent deletions, so a member that is added and removed concurrently stays (add-wins: Bieniusa et al., "An optimized
conflict-free replicated set", 2012).

A counter keeps the latest totals of each replica and journal (Shapiro et al., 2011: PN-counter).

Not guaranteed: anything if an author's stamps at one location go backwards (see `CellState.later`). That requires a
lost journal *and* a clock that was set back.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import chain
from typing import Final

from actonce_crdt.lattice import each_greatest

from .entries import Cell, Tally

SHAPES: Final = {"r": "register", "s": "set", "m": "map", "l": "list", "c": "counter", "t": "text"}
"""The first letter of an entry's key, and what it says."""


def place(shape: str, name: str, member: str = "") -> str:
    """The key of the entries of one place, or of one counter.

    Args:
        shape: a key of `SHAPES`.
        name: what the agent calls it: without the character NUL.
        member: the set's member, the map's field, the list's item, the replica that edited the text; "" for a register
            and a counter.
    """
    return f"{shape}:{name}\0{member}"


def parse_place(key: str) -> tuple[str, str, str] | None:
    """(shape, name, member) of a key that `place` made, or None."""
    shape, colon, rest = key.partition(":")
    name, nul, member = rest.partition("\0")
    return (shape, name, member) if colon and nul and shape in SHAPES else None


@dataclass(frozen=True, slots=True)
class CellState:
    """The joined state of one memory location."""

    seen: tuple[tuple[str, int], ...] = ()
    """Author -> stamp: writes up to it are replaced."""
    live: tuple[Cell, ...] = ()
    """The writes that nobody replaced, by (stamp, author, value), the newest first. More than one: concurrent."""

    def records(self) -> tuple[Cell, ...]:
        """Entries whose join is this state, for all that writers who follow the rules can have written."""
        return self.live

    def values(self, now_ms: int) -> list[Cell]:
        """The values to be read, the winner first: neither removals nor expired."""
        return [cell for cell in self.live if cell.value and not 0 < cell.expires_ms <= now_ms]

    def different(self, now_ms: int) -> list[Cell]:
        """`values` without duplicates, keeping the newest of each. Two or more are a conflict."""
        found: dict[bytes, Cell] = {}
        for cell in self.values(now_ms):
            found.setdefault(cell.value, cell)
        return list(found.values())

    def context(self) -> tuple[tuple[str, int], ...]:
        """The `seen` of a write by somebody who knows this state."""
        known = dict(self.seen)
        for cell in self.live:
            known[cell.author] = max(cell.stamp, known.get(cell.author, 0))
        return tuple(sorted(known.items()))

    def later(self, author: str, stamp: int) -> int:
        """This stamp, or one later than all that `author` wrote here: its clock may have been ahead and set right."""
        return max(stamp, dict(self.context()).get(author, -1) + 1)


@dataclass(frozen=True, slots=True)
class TallyState:
    """The joined state of one counter: the latest `Tally` of each (author, journal), sorted by that pair."""

    words: tuple[Tally, ...] = ()

    def records(self) -> tuple[Tally, ...]:
        """Entries whose join is this state."""
        return self.words

    @property
    def value(self) -> int:
        """The sum over all replicas."""
        return sum(tally.plus - tally.minus for tally in self.words)


def lift_cell(cell: Cell) -> CellState:
    """The state that one entry alone stands for."""
    return CellState(cell.seen, (cell,) if cell.stamp > dict(cell.seen).get(cell.author, -1) else ())


def lift_cells(cells: Collection[Cell]) -> CellState:
    """The state that these entries stand for together: hundreds of values may be in conflict."""
    return _hold((cell.seen for cell in cells), cells)


def join_cells(a: CellState, b: CellState) -> CellState:
    """Least upper bound: a function of the set of writes, whatever their order."""
    return a if a == b else _hold((a.seen, b.seen), (*a.live, *b.live))


def _hold(replaced: Iterable[tuple[tuple[str, int], ...]], cells: Iterable[Cell]) -> CellState:
    seen: dict[str, int] = {}
    for author, stamp in chain.from_iterable(replaced):
        seen[author] = max(stamp, seen.get(author, 0))
    live = {cell for cell in cells if cell.stamp > seen.get(cell.author, -1)}
    return CellState(tuple(sorted(seen.items())), tuple(sorted(live, key=_order, reverse=True)))


def _order(cell: Cell) -> tuple[object, ...]:
    return cell.stamp, cell.author, cell.value, cell.seen, cell.expires_ms, cell.task


def lift_tally(tally: Tally) -> TallyState:
    """The state that one entry alone stands for."""
    return TallyState((tally,))


def join_tallies(a: TallyState, b: TallyState) -> TallyState:
    """Least upper bound: the largest (seq, stamp) of each replica with its journal."""
    return TallyState(
        each_greatest(
            a.words, b.words, lambda tally: (tally.author, tally.journal), lambda tally: (tally.seq, tally.stamp)
        )
    )
