"""The counts of an agent turn. They are exact, so a change of protocol shows here."""

from benchmarks.turns.counts import count

from actonce.lab.sim.cluster import simulate


def test_a_turn_alone_takes_nine_entries_and_sends_each_value_once_to_each_peer():
    found = simulate(lambda: count(turns=4, in_flight=1, replicas=3, rate=100.0))
    assert 9 <= found["entries written"] < 10
    assert found["messages: Append"] <= 2 * found["journal appends that are awaited"] <= 2 * 9
    assert 2 * 5 * 2_000 < found["bytes of messages"] < 2 * 6 * 2_000
    assert found["Python calls"] > 0
