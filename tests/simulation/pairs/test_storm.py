"""A pair pays each order once under drawn faults of its replicas, their disks and the store."""

import pytest
from tests.runtime.harness import run
from tests.simulation.pairs.storm import storm


def findings(seed):
    story, _ = run(storm, seed)
    return story


@pytest.mark.seeds(slow=[1, 2], release=range(3, 12), soak=range(12, 200))
def test_each_order_is_paid_once_and_the_pair_recovers(seed):
    assert not findings(seed)
