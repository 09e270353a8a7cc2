"""The benchmark of cells, at a size that says nothing of speed."""

import pytest
from benchmarks.turns.cells import Size, by_cells


@pytest.mark.soak
def test_it_has_a_row_for_each_load_and_each_split():
    size = Size(splits=[("home", "two")], replicas=1, stored_turns=10, rate=2, duration_s=0.1)
    table = "\n".join(by_cells(runs=1, say=print, size=size))
    for row in ("one mesh, 2 turns/s", "one mesh, 4 turns/s", "2 cells, 4 turns/s in all", "home into two | 10"):
        assert f"| {row} |" in table
