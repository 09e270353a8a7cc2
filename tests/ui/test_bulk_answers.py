"""One answer for all doubts of one name, in Chromium against a real replica."""

from collections import Counter

import pytest
from tests.ui.bulk import start_with_secret
from tests.ui.dashboard import FITS, HTML, assert_only_text, button, sign_in
from tests.ui.processes import DashboardReplicas

pytestmark = pytest.mark.slow


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path, "doubt_bot.py") as replicas:
        yield replicas


def test_an_operator_resends_the_doubts_that_were_counted_and_no_others(page, expect, replicas, tmp_path):
    admin = start_with_secret(replicas, tmp_path)
    charges = [replicas.submit("pay", str(number), HTML) for number in range(4)]
    mail = replicas.submit("mail", "1", "no route")
    declined = replicas.submit("pay", "declined", "declined")
    assert replicas.result(declined) == "declined"
    doubts, dialog = page.locator(".request"), page.get_by_role("dialog")

    page.goto(f"{replicas.dashboards['a']}#/attention")
    sign_in(page, replicas.call("/tokens", {"scopes": ["read"]})["token"])
    expect(doubts).to_have_count(5)
    expect(doubts.first).to_contain_text("atomic=True")
    expect(button(page, "Send all again…")).to_have_count(0)
    button(page, "Sign out").click()
    sign_in(page, admin)

    page.set_viewport_size({"width": 320, "height": 700})
    button(page.locator("tr", has_text="calls of charge"), "Send all again…").click()
    expect(dialog).to_contain_text("4 effects match. Nothing has changed yet.")
    expect(dialog).to_contain_text("atomic=True")
    assert_only_text(page, expect)
    assert page.evaluate(FITS)

    # While the question is open, a new doubt arises, and a colleague's resend ends in doubt again.
    late = replicas.submit("pay", "late", "no route")
    replicas.call(f"/doubts/{charges[0]}/charge%230", {"answer": "resend"})
    while sum(row["waits"].startswith("check") for row in replicas.call("/doubts")) < 6:
        page.wait_for_timeout(50)
    (tmp_path / "back").touch()
    button(dialog, "Answer for 4 effects").click()
    expect(dialog).to_contain_text("Resolved 3 of 4 effects.")
    expect(dialog).to_contain_text("in doubt anew")
    button(dialog, "Close").click()

    assert [replicas.result(task) for task in charges[1:]] == ["ok"] * 3
    expect(doubts).to_have_count(3)
    assert Counter((tmp_path / "requests").read_text().split()) == Counter([*charges, *charges, mail, late, declined])
    assert page.problems == []
