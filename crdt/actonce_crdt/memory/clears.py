"""Deletion of a whole name, or of the front of a list, by one entry whatever the size.

A `Clear` is an observed remove: it covers each author's writes up to the stamp that its writer had read, so a write
that was made concurrently stays. The state of a name is the set of clears that no other one includes. A writer has
read the earlier clears, so that set holds one deletion and one trim unless clears were concurrent.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias

from .entries import Clear, Lost, MemoryWrite, Tally

WRITERS_MAX: Final = 256
"""Authors that `Writers` tells apart. Those that wrote longest ago share one stamp."""
OTHERS: Final = ""
"""In `Writers`, stands for every author that is not listed."""

Writers: TypeAlias = dict[str, int]
"""Author -> the stamp of its latest known write to memory."""

_DELETED: Final = "x:"
_TRIMMED: Final = "y:"


def clear_key(name: str, *, trim: bool = False) -> str:
    """The key of the deletions of a name, or of the trims of its list. It is not a `place`."""
    return f"{_TRIMMED if trim else _DELETED}{name}\0"


def clear_keys(shape: str, name: str) -> tuple[str, ...]:
    """The keys of the clears that apply to one shape under a name."""
    return (clear_key(name), clear_key(name, trim=True)) if shape == "l" else (clear_key(name),)


def cleared_name(key: str) -> str | None:
    """The name in a key that `clear_key` made, or None."""
    return key[2:-1] if key.startswith((_DELETED, _TRIMMED)) and key.endswith("\0") else None


def key_name(key: str) -> str:
    """The name in a `place` or a `clear_key`."""
    return key[2:].partition("\0")[0]


@dataclass(frozen=True, slots=True)
class ClearState:
    """The joined clears of one name."""

    clears: tuple[Clear, ...] = ()

    def records(self) -> tuple[Clear, ...]:
        """Entries whose join is this state."""
        return self.clears

    def covers(self, write: MemoryWrite | Lost | Tally) -> bool:
        """Whether this write to the name was deleted."""
        return any(reaches(clear, write.key) and write.stamp <= _until(clear, write.author) for clear in self.clears)

    def later(self, author: str, stamp: int) -> int:
        """This stamp, or the first one of `author` that is not covered: its clock may have been set back."""
        return max([stamp, *(_until(clear, author) + 1 for clear in self.clears)])


def lift_clear(clear: Clear) -> ClearState:
    """The state that one entry alone stands for."""
    return ClearState((clear,))


def join_clears(a: ClearState, b: ClearState) -> ClearState:
    """Least upper bound: the clears that no other one includes."""
    return a if a == b else lift_clears((*a.clears, *b.clears))


def lift_clears(clears: Iterable[Clear]) -> ClearState:
    """The state that these entries stand for together."""
    kept: list[Clear] = []
    for clear in sorted(set(clears), key=_order, reverse=True):  # of two that cover the same, the newer stays
        if not any(includes(other, clear) for other in kept):
            kept = [*(other for other in kept if not includes(clear, other)), clear]
    return ClearState(tuple(kept))


def includes(a: Clear, b: Clear) -> bool:
    """Whether `a` covers every write that `b` covers."""
    if a.others < b.others or (a.upto and not (b.upto and b.upto <= a.upto)):
        return False
    seen = dict(a.seen)
    return all(stamp <= max(a.others, seen.get(author, 0)) for author, stamp in b.seen)


def include_writer(writers: Writers, record: MemoryWrite | Tally | Clear) -> None:
    """Raise `writers` to include this write and everything that it replaces."""
    if not isinstance(record, Tally):
        for author, stamp in record.seen:
            _raise(writers, author, stamp)
    if isinstance(record, Clear):
        _raise(writers, OTHERS, record.others)
    else:
        _raise(writers, record.author, record.stamp)


def join_writers(a: Mapping[str, int], b: Mapping[str, int]) -> Writers:
    """The writes that either has read."""
    joined = dict(a)
    for author, stamp in b.items():
        _raise(joined, author, stamp)
    return joined


def _raise(writers: Writers, author: str, stamp: int) -> None:
    if stamp > writers.get(author, 0) and stamp > writers.get(OTHERS, 0):
        writers[author] = stamp
        if len(writers) > WRITERS_MAX:
            oldest = min((name for name in writers if name != OTHERS), key=lambda name: (writers[name], name))
            writers[OTHERS] = max(writers.get(OTHERS, 0), writers[oldest])
            del writers[oldest]


def reaches(clear: Clear, key: str) -> bool:
    """Whether the clear applies to this key of its name: a trim applies only to the front of the list."""
    return not clear.upto or (key.startswith("l:") and key.partition("\0")[2] <= clear.upto)


def _until(clear: Clear, author: str) -> int:
    return max([clear.others, *(stamp for name, stamp in clear.seen if name == author)])


def _order(clear: Clear) -> tuple[object, ...]:
    return clear.stamp, clear.author, clear.seen, clear.others, clear.upto, clear.task
