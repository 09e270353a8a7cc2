"""The counts of an agent turn. They are exact, so a change of protocol shows here."""

import pytest
from benchmarks.turns.counts import count

from actonce.sim.cluster import simulate


@pytest.mark.parametrize(
    ("guard", "entries", "syncs", "append"), [("majority", 13, 17, "GuardedAppend"), ("available", 9, 9, "Append")]
)
def test_a_turn_alone_takes_few_entries_and_sends_each_value_once_to_each_peer(guard, entries, syncs, append):
    found = simulate(lambda: count(turns=4, in_flight=1, replicas=3, rate=100.0, guard=guard))
    assert entries <= found["entries written"] < entries + 1
    assert found[f"messages: {append}"] <= 2 * found["journal appends that are awaited"] <= 2 * syncs
    assert 2 * 5 * 2_000 < found["bytes of messages"] < 2 * 6 * 2_000
    assert found["Python calls"] > 0
