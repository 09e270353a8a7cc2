"""The rule of one history holds in every state of its model, and no part of it can be left out."""

import pytest
from tests.simulation.history.model import RULE, WEAKER_RULES, explore


@pytest.mark.parametrize(
    ("voters", "takeovers"),
    [(3, 1), pytest.param(3, 2, marks=pytest.mark.slow), pytest.param(5, 2, marks=pytest.mark.soak)],
)
def test_the_rule_holds(voters, takeovers):
    states, violations = explore(RULE, voters, takeovers)
    assert states > 100
    assert violations == {}


@pytest.mark.slow
@pytest.mark.parametrize("name", WEAKER_RULES)
def test_a_weaker_rule_fails(name):
    assert explore(WEAKER_RULES[name])[1]
