"""Real apps on real processes: the three ways to install one, and a handful of edits. The command runs them all."""

import pytest
from tests.integrations.deploys import trials
from tests.integrations.deploys.catalog import APPS
from tests.integrations.deploys.verdict import ASKED_AGAIN, STOPPED, UNHARMED
from tests.marks import require

REFUND_DESK, CONCIERGE, PAYABLES = APPS


@pytest.fixture
def libraries():
    for module in ("attrs", "django", "hatchling", "openai", "sqlalchemy"):
        require(module)


@pytest.mark.slow
@pytest.mark.usefixtures("libraries")
@pytest.mark.parametrize(
    ("app", "way"),
    [
        pytest.param(PAYABLES, "folder", marks=pytest.mark.soak),
        (CONCIERGE, "wheel"),
        pytest.param(REFUND_DESK, "zip", marks=pytest.mark.soak),
    ],
    ids=lambda value: getattr(value, "name", value),
)
@pytest.mark.cold_starts
def test_an_app_acts_alike_however_it_is_installed(app, way, tmp_path):
    runs = trials.restart(app, way, "default", tmp_path)
    assert [(run.outcome, run.reason) for run in runs] == [(UNHARMED, "")] * len(app.requests)


@pytest.mark.soak
@pytest.mark.usefixtures("libraries")
def test_edits_with_adapt_end_as_the_check_predicts(tmp_path):
    expected = {
        "raise the restocking fee": ASKED_AGAIN,
        "log the quote": UNHARMED,
        "move the question into a helper": UNHARMED,
        "rename the label effect": STOPPED,
    }
    edits = [edit for edit in REFUND_DESK.edits if edit.name in expected]
    found = dict(trials.deploy(REFUND_DESK, edits, "adapt", tmp_path))
    assert {edit.name: {run.outcome for run in runs} for edit, runs in found.items()} == {
        name: {outcome} for name, outcome in expected.items()
    }
    assert [run for runs in found.values() for run in runs if not run.was_predicted] == []
