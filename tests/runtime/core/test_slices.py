"""A slice ends by time or by count, and always advances."""

from __future__ import annotations

from itertools import count

import pytest

from actonce.core.slices import SLICE_ITEMS, SLICE_S, items_per_slice, one_slice


@pytest.mark.parametrize(("item_s", "expected"), [(0.0, SLICE_ITEMS), (SLICE_S / 3.5, 4), (100 * SLICE_S, 1)])
def test_a_slice_ends_at_its_first_limit_and_the_next_goes_on_from_there(item_s, expected):
    items, done = count(), []
    for item in one_slice(lambda: len(done) * item_s, items):
        done.append(item)  # noqa: PERF402
    assert done == list(range(expected))
    assert next(items) == expected


@pytest.mark.parametrize(("took_s", "expected"), [(0.0, 500), (SLICE_S / 100, 500), (SLICE_S * 3, 33), (60.0, 1)])
def test_a_batch_is_sized_by_the_pace_of_the_last(took_s, expected):
    assert items_per_slice(100, took_s, 500) == expected
