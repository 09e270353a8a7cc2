"""Cuts long work into slices, so that the engine sends and answers heartbeats in between.

A count alone is no bound, since the same items take a hundred times as long on a starved core. Time alone is none
either, since simulated time stands still while the engine works. So a slice ends at whichever limit comes first.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

SLICE_S = 0.01
"""A tenth of the time between two heartbeats, so that several parts can take a slice in one turn."""
SLICE_ITEMS = 256


def one_slice[Item](now: Callable[[], float], items: Iterable[Item], items_max: int = SLICE_ITEMS) -> Iterator[Item]:
    """Yield items until the slice is used up, counting the time that the caller spends on each.

    It yields at least one, so the work always advances. It draws no item that it does not yield, so the next slice can
    go on with the same iterator.
    """
    ends_at = now() + SLICE_S
    for count, item in enumerate(items, 1):
        yield item
        if count >= items_max or now() >= ends_at:
            return


def items_per_slice(items: int, took_s: float, items_max: int) -> int:
    """For work that cannot stop halfway: how many items fit into a slice, if the last `items` took so long."""
    if took_s * items_max <= SLICE_S * items:
        return items_max
    return max(1, int(items * SLICE_S / took_s))
