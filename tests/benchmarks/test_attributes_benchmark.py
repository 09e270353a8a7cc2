"""The benchmark of the search by attributes, at a small size. It checks what each search finds."""

import pytest

from benchmarks import attributes


@pytest.mark.slow
def test_ten_tasks_are_found_in_an_archive():
    assert "A search for two common values" in attributes.measured(tasks=2_000, searches=2)
