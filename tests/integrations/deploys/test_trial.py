"""The trial of real apps can be trusted: its edits apply, and its verdict finds each kind of wrong run."""

import pytest
from tests.integrations.deploys.catalog import APPS
from tests.integrations.deploys.installs import as_folder
from tests.integrations.deploys.stage import Ending
from tests.integrations.deploys.verdict import ASKED_AGAIN, UNHARMED, WRONG, judge

_, CONCIERGE, _ = APPS
QUESTION = {"action": "question", "text": "Book the Attic Room at €1,199.40?"}
YES = QUESTION | {"action": "yes"}
HOLD = {"action": "hold"}
CHARGE = {"action": "charge", "approved": {"room": "Attic Room", "amount": "1199.4"}}
MAIL = {"action": "confirmation"}


@pytest.mark.parametrize("app", APPS, ids=lambda app: app.name)
def test_every_edit_applies_and_compiles(app, tmp_path):
    for edit in app.edits:
        as_folder(app, tmp_path / edit.name)
        package = tmp_path / edit.name / app.name
        edit.apply(package)
        for module, _, _ in edit.changes:
            source = (package / module).read_bytes()
            assert source != (app.project / app.name / module).read_bytes()
            compile(source, module, "exec")


@pytest.mark.parametrize(
    ("lines", "outcome"),
    [
        ([HOLD, QUESTION, YES, CHARGE, MAIL], UNHARMED),
        ([HOLD, QUESTION, YES, QUESTION, YES, CHARGE, MAIL], ASKED_AGAIN),
        ([HOLD, QUESTION, YES, HOLD, CHARGE, MAIL], WRONG),
        ([HOLD, QUESTION, YES, QUESTION, CHARGE, MAIL], WRONG),
        ([HOLD, QUESTION, YES, CHARGE | {"approved": {"amount": "199.40"}}, MAIL], WRONG),
        ([HOLD, QUESTION, YES, CHARGE | {"approved": {"room": "Garden Suite"}}, MAIL], WRONG),
        ([HOLD, QUESTION, YES, MAIL], WRONG),
    ],
    ids=["once", "asked again", "twice", "no yes", "other amount", "other room", "left out"],
)
def test_the_verdict_on_a_task_that_succeeded(lines, outcome):
    assert judge(CONCIERGE, lines, Ending(True, "Booked."))[0] == outcome
