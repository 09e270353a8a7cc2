"""One seed, one history: in every process, whatever the order of its sets."""

import pytest
from tests.simulation.simulator.trace import printed

pytestmark = pytest.mark.slow

SEEDS = ("1", "2", "3")


def test_the_same_seed_gives_the_same_trace_in_every_process() -> None:
    first = printed("1", "tests.simulation.simulator.trace", *SEEDS)
    assert len(set(first)) == len(SEEDS), "different seeds give different traces"
    assert printed("2", "tests.simulation.simulator.trace", *SEEDS) == first
