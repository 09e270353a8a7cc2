"""The benchmarks of a document alone, at sizes that say nothing of speed."""

import sys

import pytest

from benchmarks import document, document_size

pytestmark = pytest.mark.usefixtures("frozen_heap")


@pytest.mark.slow
def test_each_number_of_old_ids_gets_a_column():
    lines = document.describe(runs=1, ids=(3, 400))
    assert "| Old client ids | 3 | 400 |" in lines
    assert "| Size in a snapshot or first sync, MB | 0.00 | 0.01 |" in lines


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_document_is_filled_to_its_size():
    found = document_size.measure(document_bytes=100_000, payload_bytes=2_000)
    assert 45 <= found["tasks"] <= 50
    assert found["read_ms"] > 0
