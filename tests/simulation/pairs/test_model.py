"""The tie-breaker's rules hold in every state of the model, and each of them is needed."""

import pytest
from tests.simulation.pairs.model import BOUNDS, BUGS, Rule, explore

QUICK_BOUNDS = 2


@pytest.mark.parametrize(
    "bound",
    [pytest.param(bound, marks=() if index < QUICK_BOUNDS else pytest.mark.soak) for index, bound in enumerate(BOUNDS)],
    ids=lambda bound: f"{bound.first}-of-{bound.names}-in-{bound.versions}",
)
@pytest.mark.slow
def test_the_rules_hold(bound):
    _, violation, steps = explore(Rule(), bound)
    assert violation is None, steps


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_the_model_fails_without_a_rule(bug):
    assert any(explore(BUGS[bug], bound)[1] for bound in BOUNDS)
