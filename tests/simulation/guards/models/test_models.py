"""The guard's invariants hold in every state of their models, and each rule that a model removes is missed."""

import pytest
from tests.simulation.guards.models import ballots, handover, leases, voting

pytestmark = pytest.mark.slow

LONG_SEARCHES = {"ballots: a replica with a new disk votes in its old place"}


def bounds_of(model):
    small = [pytest.param(bound, id=name) for name, bound in model.GATE_BOUNDS.items()]
    large = [pytest.param(bound, id=name, marks=pytest.mark.soak) for name, bound in model.LARGE_BOUNDS.items()]
    return small + large


def weaker_rules_of(model):
    model_name = model.__name__.rpartition(".")[2]
    for name, (rule, bound) in model.WEAKER_RULES.items():
        title = f"{model_name}: {name}"
        yield pytest.param(model, rule, bound, id=title, marks=pytest.mark.soak if title in LONG_SEARCHES else ())


def assert_holds_and_reaches_its_goals(found):
    assert found.violation is None, str(found)
    assert not found.missed_goals, str(found)


@pytest.mark.parametrize("bound", bounds_of(voting))
def test_an_epoch_has_one_claimant(bound):
    assert_holds_and_reaches_its_goals(voting.explore(voting.Rule(), bound))


@pytest.mark.parametrize("bound", bounds_of(leases))
def test_a_holder_stops_before_its_successor_is_granted(bound):
    assert_holds_and_reaches_its_goals(leases.explore(leases.Rule(), bound))


@pytest.mark.parametrize("bound", bounds_of(ballots))
def test_a_number_has_one_roster(bound):
    assert_holds_and_reaches_its_goals(ballots.explore(ballots.Rule(), bound))


@pytest.mark.parametrize("bound", bounds_of(handover))
def test_one_roster_grants_at_a_time(bound):
    assert_holds_and_reaches_its_goals(handover.explore(handover.Rule(), bound))


@pytest.mark.parametrize(
    ("model", "rule", "bound"),
    [case for model in (voting, leases, ballots, handover) for case in weaker_rules_of(model)],
)
def test_a_weaker_rule_fails(model, rule, bound):
    found = model.explore(rule, bound)
    print(found)
    assert found.violation is not None
    if bound not in model.GATE_BOUNDS.values():  # else a test above shows that the bound alone is not at fault
        assert model.explore(model.Rule(), bound).violation is None
