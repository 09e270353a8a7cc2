"""Compares two sequences of lines or sentences with a bounded effort.

Few differences are found as git finds them (Myers: "An O(ND) difference algorithm and its variations", 1986). With
more, the sequences are first cut at the items that each has once. A part that is still too costly counts as replaced.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from math import fsum
from typing import NamedTuple

STEPS_MAX = 4_000
"""The effort of one search: enough for about 90 added or deleted items."""
ITEMS_PER_STEP = 256
"""Comparing this many equal items takes about as long as a step."""
CANDIDATES_MAX = 8
"""The number of lines among which the counterpart of a changed line is sought."""


class Hunk(NamedTuple):
    """Replaces the old items from `start` up to `stop`."""

    start: int
    stop: int
    new: Sequence[str]


def hunks(old: Sequence[str], new: Sequence[str]) -> list[Hunk]:
    """List the changes that make `new` of `old`, in order."""
    shared = set(old).intersection(new)
    found: list[Hunk] = []
    stop = right = 0
    while True:  # items that only one side has need no search
        size = _equal_items(old, new, stop, right)
        start, left = stop + size, right + size
        stop = next((at for at in range(start, len(old)) if old[at] in shared), len(old))
        right = next((at for at in range(left, len(new)) if new[at] in shared), len(new))
        if stop == len(old) or right == len(new) or old[stop] != new[right]:
            return _slid(old, found + _moved(_search(old[start:], new[left:]), start))
        found.append(Hunk(start, stop, new[left:right]))


def _slid(old: Sequence[str], found: list[Hunk]) -> list[Hunk]:
    """Move a deletion among equal items up to the change before it, so that they are one replacement, as in git."""
    made = found[:1]
    for hunk in found[1:]:
        last = made[-1]
        deleted = hunk.stop - hunk.start
        by = int(last.start == last.stop and deleted > 1) if hunk.new else deleted
        if by and old[last.stop : hunk.start] == old[last.stop + by : hunk.start + by]:
            made[-1] = Hunk(last.start, last.stop + by, last.new)
            if hunk.new:
                made.append(Hunk(hunk.start + by, hunk.stop, hunk.new))
        else:
            made.append(hunk)
    return made


def _moved(found: Sequence[Hunk], by: int) -> list[Hunk]:
    return [Hunk(hunk.start + by, hunk.stop + by, hunk.new) for hunk in found]


def _search(old: Sequence[str], new: Sequence[str]) -> list[Hunk]:
    if (found := _shortest(old, new, STEPS_MAX)) is not None:
        return found
    found = []
    start = left = 0
    for stop, right in [*_anchors(old, new), (len(old), len(new))]:
        if (start < stop or left < right) and (before := old[start:stop]) != (after := new[left:right]):
            changes = _shortest(before, after, min(STEPS_MAX, 4 * len(before))) or [middle(before, after)]
            found += _moved(changes, start)
        start, left = stop + 1, right + 1
    return found


def middle(old: Sequence[str], new: Sequence[str]) -> Hunk:
    """Return the one change between the common beginning and the common end."""
    start = _equal_items(old, new, 0, 0)
    end = _equal_items(old[start:][::-1], new[start:][::-1], 0, 0)
    return Hunk(start, len(old) - end, new[start : len(new) - end])


def counterparts(old: Sequence[str], new: Sequence[str], counts: Mapping[str, int]) -> Sequence[str]:
    """Say what has become of each old item: "", or the most similar new item with those that were added beside it.

    `counts` says how often the text has each word. Long and rare words weigh most, as the name in a row should.
    """
    if len(old) == len(new):
        return new
    if len(old) > len(new):
        kept = dict(zip(_most_similar(new, old, counts), new, strict=True))
        return [kept.get(at, "") for at in range(len(old))]
    cuts = list(_most_similar(old, new, counts))[1:]
    return ["".join(new[start:stop]) for start, stop in zip([0, *cuts], [*cuts, len(new)], strict=True)]


def _most_similar(few: Sequence[str], many: Sequence[str], counts: Mapping[str, int]) -> Iterator[int]:
    """Find a position in `many` for each of `few`, in order."""
    skipped = 0
    for at, item in enumerate(few):
        if at < CANDIDATES_MAX**2:
            weights = {word: len(word) / counts.get(word, 1) for word in item.split()}
            choices = min(CANDIDATES_MAX, len(many) - len(few) - skipped + 1)
            candidates = many[at + skipped : at + skipped + choices]
            shared = [fsum(weights.get(word, 0) for word in set(other.split())) for other in candidates]
            skipped += shared.index(max(shared))
        yield at + skipped


def _equal_items(old: Sequence[str], new: Sequence[str], at: int, to: int) -> int:
    """Count the equal items from these two positions on. Slices compare much faster than a loop does."""
    most = min(len(old) - at, len(new) - to)
    count = 0
    size = 1
    while size := min(size, most - count, 1024):
        if old[at + count : at + count + size] == new[to + count : to + count + size]:
            count += size
            size *= 2
        else:
            most = count + size - 1
            size //= 2
    return count


def _shortest(old: Sequence[str], new: Sequence[str], steps: int) -> list[Hunk] | None:
    """Find the fewest deletions and additions, or None if that takes more steps."""
    # For each diagonal: how far it has come in `old`, and the equal runs on its way as (in old, in new, length).
    paths: dict[int, tuple[int, tuple[tuple[int, int, int], ...]]] = {1: (0, ())}
    edits = 0
    while steps > 0:
        for diagonal in range(-edits, edits + 1, 2):
            adds = diagonal == -edits or (diagonal != edits and paths[diagonal - 1][0] < paths[diagonal + 1][0])
            at, runs = paths[diagonal + 1 if adds else diagonal - 1]
            at += not adds
            to = at - diagonal
            size = 0
            if at < len(old) and to < len(new) and old[at] == new[to]:
                size = _equal_items(old, new, at, to)
                runs = (*runs, (at, to, size))
            if at + size >= len(old) and to + size >= len(new):
                return list(_between([*runs, (len(old), len(new), 0)], new))
            paths[diagonal] = at + size, runs
            steps -= 1 + size // ITEMS_PER_STEP
        edits += 1
    return None


def _between(runs: Sequence[tuple[int, int, int]], new: Sequence[str]) -> Iterator[Hunk]:
    start = left = 0
    for stop, right, size in runs:
        if start < stop or left < right:
            yield Hunk(start, stop, new[left:right])
        start, left = stop + size, right + size


def _anchors(old: Sequence[str], new: Sequence[str]) -> list[tuple[int, int]]:
    """Find the positions in both of the longest series of items that each has once, in the same order."""
    counts = Counter((*old, *new))
    places = {item: at for at, item in enumerate(old) if counts[item] == 2}
    ends: list[tuple[int, int]] = []
    earlier = {}
    for pair in ((places[item], at) for at, item in enumerate(new) if item in places):
        length = bisect_left(ends, pair)
        earlier[pair] = ends[length - 1] if length else None
        ends[length : length + 1] = [pair]
    series = ends[-1:]
    while series and (before := earlier[series[-1]]):
        series.append(before)
    return series[::-1]
