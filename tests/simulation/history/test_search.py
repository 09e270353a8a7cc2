"""Generated guarded handlers have one history under cuts and crashes. See the package `search`."""

import pytest
from tests.simulation.history.search.trials import search


@pytest.mark.seeds(quick=[6, 8, 14])
def test_a_few_faults_leave_one_history(seed):
    assert search(seed, 3, voters=3) == []


@pytest.mark.seeds(slow=[3], soak=range(4, 305))
def test_many_faults_leave_one_history(seed):
    assert search(seed) == []
