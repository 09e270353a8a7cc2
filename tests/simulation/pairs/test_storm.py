"""A pair pays each order once under drawn faults of its replicas, their disks and the store."""

import pytest
from tests.runtime.harness import run
from tests.simulation.pairs import planted_ties
from tests.simulation.pairs.storm import storm


def findings(seed):
    story, _ = run(storm, seed)
    return story


@pytest.mark.seeds(slow=[1, 2], release=range(3, 12), soak=range(12, 200))
def test_each_order_is_paid_once_and_the_pair_recovers(seed):
    assert not findings(seed)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "seed"),
    [
        (planted_ties.missing_register_can_be_won, 2),
        (planted_ties.version_is_armed_again, 9),
        (planted_ties.the_write_is_not_conditional, 11),
        (planted_ties.no_bid_before_the_write, 1),
        (planted_ties.bids_for_itself_whatever_it_accepted, 8),
        (planted_ties.only_the_store_ends_a_bid, 1),
        (planted_ties.losers_lease_is_not_awaited, 62),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_the_search_catches_a_planted_bug(plant, seed, catch, bug_patch):
    plant(bug_patch)
    catch(seed, findings)
