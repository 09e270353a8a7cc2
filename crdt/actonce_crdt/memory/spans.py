"""Sets of whole numbers, held as the ascending bounds of half-open ranges: (0, 3, 7, 8) is {0, 1, 2, 7}."""

from collections.abc import Iterable
from typing import TypeAlias

Spans: TypeAlias = tuple[int, ...]


def span(start: int, stop: int) -> Spans:
    """The numbers from `start` up to, not including, `stop`."""
    return (start, stop) if start < stop else ()


def union(sets: Iterable[Spans]) -> Spans:
    """The numbers that are in any of the sets. Ranges that touch become one."""
    bounds: list[int] = []
    for start, stop in sorted(pair for spans in sets for pair in zip(spans[::2], spans[1::2], strict=True)):
        if bounds and start <= bounds[-1]:
            bounds[-1] = max(bounds[-1], stop)
        else:
            bounds += (start, stop)
    return tuple(bounds)


def count_below(spans: Spans, limit: int) -> int:
    """How many numbers of the set are below `limit`."""
    return sum(min(stop, limit) - start for start, stop in zip(spans[::2], spans[1::2], strict=True) if start < limit)
