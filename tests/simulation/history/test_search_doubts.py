"""Generated handlers that pause on a doubt act once, although services act and then fail. See the package `search`."""

import pytest
from tests.simulation.history.search.trials import Subject, search

from actonce.features.effects.api import Effect

RETRIES_IN_A_STEP = [29, 78, 171]
"""An action fails, and its repeat pauses. The step's replay must not send the first one after all."""
LOSES_A_REFUSAL = [71]
"""A deduplicating service declines, and that answer is lost."""


@pytest.mark.seeds(quick=[1, 5], slow=[*RETRIES_IN_A_STEP, *LOSES_A_REFUSAL])
def test_failing_services_leave_one_history(seed):
    assert search(seed, 0, voters=1, on_doubt="pause") == []


@pytest.mark.seeds(slow=[2], soak=range(4, 205))
def test_failing_services_with_cuts_and_crashes_leave_one_history(seed):
    assert search(seed, 4, on_doubt="pause") == []


def test_without_a_pause_actions_are_repeated_and_misreported():
    trial = Subject(1, voters=1, on_doubt="ask").without_faults
    assert {difference.kind for difference in trial.differences} >= {"posts", "effects", "false failure"}


@pytest.mark.slow
def test_a_lookup_that_is_trusted_too_early_is_caught(catch, bug_patch):
    bug_patch.setattr(Effect, "quiet_s", 0.0)
    catch(7, lambda seed: search(seed, 0, voters=1, on_doubt="pause"))
