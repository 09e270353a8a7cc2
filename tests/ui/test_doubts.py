"""What the dashboard says about an in-doubt effect, and which send an answer is about, in Chromium."""

import pytest
from tests.ui.dashboard import button, open_section
from tests.ui.processes import DashboardReplicas

pytestmark = pytest.mark.slow


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path, "doubt_bot.py") as replicas:
        replicas.start("a")
        yield replicas


def requests(folder):
    return (folder / "requests").read_text().split()


def test_the_second_of_two_operators_is_refused_and_sees_each_send(page, expect, replicas, tmp_path):
    mail = replicas.submit("mail", "1", "no route")
    ann, bob = page, page.context.new_page()
    for operator in (ann, bob):
        operator.goto(f"{replicas.dashboards['a']}#/attention")
        button(operator, "Send again").click()
    button(ann.get_by_role("dialog"), "Send again").click()
    expect(bob.locator(".request")).to_contain_text("was sent 2 times")  # behind his dialog

    button(bob.get_by_role("dialog"), "Send again").click()
    expect(bob.locator(".toast.bad")).to_contain_text("has changed since it was shown")
    assert requests(tmp_path) == [mail] * 2
    expect(bob.locator(".request li")).to_contain_text(["Sent by a", "Sent by a"])

    # He has now seen the second send, so his answer counts.
    (tmp_path / "back").touch()
    button(bob, "Send again").click()
    expect(bob.get_by_role("dialog")).to_contain_text("It has already been sent 2 times")
    button(bob.get_by_role("dialog"), "Send again").click()
    assert replicas.result(mail) == "ok"
    assert requests(tmp_path) == [mail] * 3


def test_an_answer_for_many_tells_of_a_colleagues_resend(page, expect, replicas):
    first, _ = (replicas.submit("mail", key, "no route") for key in "12")
    page.goto(f"{replicas.dashboards['a']}#/attention")
    expect(page.locator(".request")).to_have_count(2)
    replicas.call(f"/doubts/{first}/mail%230", {"answer": "resend"})
    expect(page.locator(".request").first).to_contain_text("was sent 2 times")
    button(page, "Send all again…").click()
    expect(page.get_by_role("dialog")).to_contain_text("1 effect has already been sent again.")
    assert page.problems == []


def test_the_mail_of_a_cancelled_task_may_have_been_sent(page, expect, replicas):
    mail = replicas.submit("mail", "1", "no route")
    page.goto(f"{replicas.dashboards['a']}#/tasks/{mail}")
    expect(button(page, "Send again")).to_be_visible()
    button(page, "Cancel task").click()
    expect(page.get_by_role("dialog")).to_contain_text("one that is in doubt may have been sent")
    button(page.get_by_role("dialog"), "Cancel task").click()
    expect(page.locator(".toast")).to_have_text(f"Cancelled {mail}.")
    expect(page.locator(".request")).to_contain_text("Check there whether it arrived.")

    open_section(page, "Dead letters")
    expect(page.locator(".request")).to_contain_text("1 effect may have been sent")
    expect(page.locator(".request")).not_to_contain_text("not posted")
    assert page.problems == []
