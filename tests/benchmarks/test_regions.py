"""What the loss of a region may cost, in virtual time."""

from functools import partial

import pytest
from benchmarks.regions import lose_region
from tests.simulation.planted import submit_not_on_disk

from actonce import LAN
from actonce.sim.cluster import simulate

ROUND_TRIP_S = 0.08


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("per_region", [1, 2])
def test_only_the_last_moment_of_a_region_with_two_replicas_is_lost(per_region, seed):
    loss = simulate(partial(lose_region, seed, per_region=per_region, settings=LAN, round_trip_s=ROUND_TRIP_S))
    assert not loss.duplicates
    assert loss.lost_s <= (ROUND_TRIP_S if per_region == 2 else 0)
    assert LAN.suspicion_s < loss.finished_s < 5


@pytest.mark.slow
def test_an_early_acknowledgement_is_caught(bug_patch):
    submit_not_on_disk(bug_patch)
    with pytest.raises(AssertionError, match="lost_s"):
        test_only_the_last_moment_of_a_region_with_two_replicas_is_lost(per_region=1, seed=1)
