"""The replicated state of agent memory: value locations and counters.

A location (`place`) is an optimised multi-value register (Almeida, Baquero, Goncalves, Preguica, Fonte: "Scalable and
accurate causality tracking for eventually consistent stores", 2014). A write replaces exactly the writes its author had
seen, so concurrent values coexist until a writer that has seen them all replaces them. A write is identified by
(author, stamp). The causal context needs only one stamp per author, because an author's stamps only grow.

A register is one location. A set has one per member, a map one per field and a list one per item. Reads ignore
concurrent deletions, so a member that is added and removed concurrently stays (add-wins: Bieniusa et al., "An optimized
conflict-free replicated set", 2012).

A counter keeps the latest totals of each replica and journal (Shapiro et al., 2011: PN-counter), and the
ranges of them that are void: increments of outcomes that lost, and everything before a deletion.

A write that is marked `Lost` never wins against another write. It is hidden if a write that counts has seen everything
that it replaced. Otherwise it stays as the last value of a conflict, because it may carry what other tasks wrote.

Not guaranteed: anything if an author's stamps at one location go backwards (see `PlaceState.later`). That requires a
lost journal *and* a clock that was set back.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import chain
from operator import attrgetter
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from actonce_crdt.blobs import distinct_writes
from actonce_crdt.lattice import each_greatest

from .entries import Lost, MemoryWrite, Tally, Void
from .spans import count_below, union

SHAPES: Final = {"r": "register", "s": "set", "m": "map", "l": "list", "c": "counter", "t": "text"}
"""The first letter of an entry's key, and what it says."""

VOID_BOUNDS_MAX: Final = 8_192
"""Bounds in one field of a joined `Void`. More are split over several entries, so that each can be encoded."""

_ORDER: Final = attrgetter("stamp", "author", "value", "seen", "expires_ms", "task")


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


class PlaceState(Struct, frozen=True, gc=False):
    """The joined state of one place in memory."""

    seen: tuple[tuple[str, int], ...] = ()
    """Author -> stamp: writes up to it are replaced."""
    live: tuple[MemoryWrite, ...] = ()
    """The writes that nobody replaced, by (stamp, author, value), the newest first. More than one: concurrent."""
    lost: tuple[Lost, ...] = ()
    """The marks on writes that nobody replaced, by (stamp, author). A mark may arrive before its write."""

    def records(self) -> tuple[MemoryWrite | Lost, ...]:
        """Entries whose join is this state, for all that writers who follow the rules can have written."""
        return (*self.live, *self.lost)

    def counted(self) -> tuple[MemoryWrite, ...]:
        """`live` without the writes of losing outcomes that others make redundant, and with the rest of them last."""
        if not self.lost:
            return self.live
        marks = {(mark.author, mark.stamp) for mark in self.lost}
        winners = [write for write in self.live if (write.author, write.stamp) not in marks]
        losers = [write for write in self.live if (write.author, write.stamp) in marks]
        return (*winners, *(write for write in losers if not any(_has_seen(one, write.seen) for one in winners)))

    def values(self, now_ms: int) -> list[MemoryWrite]:
        """The values to be read, the winner first: neither removals nor expired."""
        return [write for write in self.counted() if write.value and not 0 < write.expires_ms <= now_ms]

    def different(self, now_ms: int) -> list[MemoryWrite]:
        """`values` without duplicates, keeping the newest of each. Two or more are a conflict."""
        return distinct_writes(self.values(now_ms))

    def context(self) -> tuple[tuple[str, int], ...]:
        """The `seen` of a write by somebody who knows this state."""
        known = dict(self.seen)
        for write in self.live:
            known[write.author] = max(write.stamp, known.get(write.author, 0))
        return tuple(sorted(known.items()))

    def later(self, author: str, stamp: int) -> int:
        """This stamp, or one later than all that `author` wrote here: its clock may have been ahead and set right."""
        return max(stamp, dict(self.context()).get(author, -1) + 1)


@dataclass(frozen=True, slots=True)
class TallyState:
    """The joined state of one counter: the latest `Tally` of each (author, journal), sorted by that pair."""

    words: tuple[Tally, ...] = ()
    voids: tuple[Void, ...] = ()
    """The union of the void ranges of each (author, journal), sorted by that pair."""

    def records(self) -> tuple[Tally | Void, ...]:
        """Entries whose join is this state."""
        return (*self.words, *(part for void in self.voids for part in split_void(void)))

    @property
    def value(self) -> int:
        """The sum over all replicas."""
        total = sum(tally.plus - tally.minus for tally in self.words)
        latest = {(tally.author, tally.journal): tally for tally in self.words} if self.voids else {}
        for void in self.voids:
            if (tally := latest.get((void.author, void.journal))) is not None:
                total -= count_below(void.plus, tally.plus) - count_below(void.minus, tally.minus)
        return total


def lift_write(write: MemoryWrite | Lost) -> PlaceState:
    """The state that one entry alone stands for."""
    if isinstance(write, Lost):
        return PlaceState(lost=(write,))
    return PlaceState(write.seen, (write,) if write.stamp > dict(write.seen).get(write.author, -1) else ())


def lift_writes(records: Collection[MemoryWrite | Lost]) -> PlaceState:
    """The state that these entries stand for together: hundreds of values may be in conflict."""
    if len(records) == 1:
        return lift_write(*records)
    writes = [one for one in records if isinstance(one, MemoryWrite)]
    return _hold([write.seen for write in writes], writes, [one for one in records if isinstance(one, Lost)])


def join_places(a: PlaceState, b: PlaceState) -> PlaceState:
    """Least upper bound: a function of the set of writes, whatever their order."""
    return a if a == b else _hold((a.seen, b.seen), (*a.live, *b.live), (*a.lost, *b.lost))


def _hold(
    replaced: Iterable[tuple[tuple[str, int], ...]], writes: Iterable[MemoryWrite], lost: Iterable[Lost]
) -> PlaceState:
    seen: dict[str, int] = {}
    for author, stamp in chain.from_iterable(replaced):
        seen[author] = max(stamp, seen.get(author, 0))
    live = {write for write in writes if write.stamp > seen.get(write.author, -1)}
    marks = {mark for mark in lost if mark.stamp > seen.get(mark.author, -1)}
    return PlaceState(
        seen=tuple(sorted(seen.items())),
        live=tuple(sorted(live, key=_ORDER, reverse=True)),
        lost=tuple(sorted(marks, key=lambda mark: (mark.stamp, mark.author))),
    )


def _has_seen(write: MemoryWrite, writes: Iterable[tuple[str, int]]) -> bool:
    seen = dict(write.seen)
    return all(stamp <= seen.get(author, -1) for author, stamp in writes)


def lift_tally(tally: Tally | Void) -> TallyState:
    """The state that one entry alone stands for."""
    return TallyState(voids=(tally,)) if isinstance(tally, Void) else TallyState((tally,))


def lift_tallies(records: Collection[Tally | Void]) -> TallyState:
    """The state that these entries stand for together."""
    latest: dict[tuple[str, str], TallyState] = {}
    for tally in (one for one in records if isinstance(one, Tally)):
        writer = tally.author, tally.journal
        latest[writer] = join_tallies(latest.get(writer, TallyState()), lift_tally(tally))
    words = tuple(latest[writer].words[0] for writer in sorted(latest))
    return TallyState(words, join_voids(one for one in records if isinstance(one, Void)))


def join_tallies(a: TallyState, b: TallyState) -> TallyState:
    """Least upper bound: the largest (seq, stamp) of each replica with its journal."""
    return TallyState(
        each_greatest(
            a.words, b.words, lambda tally: (tally.author, tally.journal), lambda tally: (tally.seq, tally.stamp)
        ),
        join_voids((*a.voids, *b.voids)) if a.voids and b.voids else a.voids or b.voids,
    )


def join_voids(voids: Iterable[Void]) -> tuple[Void, ...]:
    """One `Void` for each (counter, author, journal) among these, with the union of the ranges and the latest stamp."""
    groups: dict[tuple[str, str, str], list[Void]] = {}
    for void in voids:
        groups.setdefault((void.key, void.author, void.journal), []).append(void)
    return tuple(
        replace(
            max(group, key=lambda void: void.stamp),
            plus=union(void.plus for void in group),
            minus=union(void.minus for void in group),
        )
        for _, group in sorted(groups.items())
    )


def split_void(void: Void) -> list[Void]:
    """Entries of limited size whose join is `void`."""
    step = VOID_BOUNDS_MAX
    starts = range(0, max(len(void.plus), len(void.minus), 1), step)
    return [replace(void, plus=void.plus[at : at + step], minus=void.minus[at : at + step]) for at in starts]
