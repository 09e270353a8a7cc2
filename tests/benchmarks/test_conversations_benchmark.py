"""`python -m benchmarks.conversations`."""

import pytest
from benchmarks.conversations import measure

from actonce.sim.cluster import simulate


@pytest.mark.slow
def test_a_late_turn_writes_no_more_bytes_than_turn_10():
    written = [int(row[1].replace(",", "")) for row in simulate(lambda: measure(130, 5))]
    assert len(written) == 4
    assert 0 < max(written[1:]) <= written[0]
