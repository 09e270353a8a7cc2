"""Taken messages, interrupts, failure hooks and concurrency limits under faults: scenarios, planted bugs and seeds."""

import pytest
from tests.marks import first_is_quick
from tests.runtime.harness import run
from tests.simulation.assistant import assistant_seeds
from tests.simulation.assistant.assisting import SCENARIOS
from tests.simulation.assistant.planted_assistant import PLANTED, taken_messages_stay_open


@pytest.mark.parametrize("scenario", first_is_quick(SCENARIOS))
def test_a_trap_is_avoided(scenario):
    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "scenario"), PLANTED)
def test_a_scenario_catches_a_planted_bug(plant, scenario, bug_patch):
    plant(bug_patch)
    with pytest.raises(AssertionError):
        run(scenario)


@pytest.mark.seeds(quick=[1], slow=[2, 4, 5, 658], soak=range(6, 101))
@pytest.mark.draws_modes(but=[658])
def test_seeds(seed):
    outcome = assistant_seeds.run(seed)
    assert outcome.violations == []
    assert outcome.sometimes["turns"]


@pytest.mark.slow
def test_the_seeds_catch_a_message_that_is_handled_twice(catch, bug_patch):
    taken_messages_stay_open(bug_patch)
    catch(1, lambda seed: any("handled 2 times" in one for one in assistant_seeds.run(seed).violations))
