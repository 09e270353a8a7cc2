"""The benchmark of erasure, at a small size."""

import pytest

from benchmarks import erasure


@pytest.mark.soak
def test_a_conversation_leaves_three_archives():
    assert "erased 150 of 600 archived turns" in erasure.measured(turns=150, tasks=600)
