"""The pages and filters of "Needs you", in Chromium against a real replica."""

import httpx
import pytest
from tests.ui.dashboard import FITS, button
from tests.ui.processes import WAIT_S, DashboardReplicas

pytestmark = pytest.mark.slow


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path, "doubt_bot.py") as replicas:
        replicas.start("a")
        yield replicas


def submit_many(page, replicas, kind, payload, *, count, counted_as):
    """Return the tasks once `/activity` has counted them."""
    with httpx.Client(base_url=f"http://{replicas.addresses['a']}", timeout=WAIT_S, trust_env=False) as client:
        bodies = [{"kind": kind, "key": f"{number:03}", "payload": payload} for number in range(count)]
        tasks = [client.post("/submit", json=body).json()["task"] for body in bodies]
        while client.get("/activity").json()["attention"][counted_as] < count:
            page.wait_for_timeout(50)
    return tasks


def listed(page, title):
    return page.get_by_role("region", name=title).locator(".request .title .id")


def test_every_one_of_27_doubts_can_be_reached(page, expect, replicas):
    mails = submit_many(page, replicas, "mail", "no route", count=26, counted_as="doubts")
    charge = replicas.submit("pay", "1", "no route")
    page.goto(f"{replicas.dashboards['a']}#/attention")
    doubts = listed(page, "In-doubt effects")
    expect(page.get_by_role("region", name="In-doubt effects").locator(".aside")).to_have_text("27")
    expect(doubts).to_have_text(mails[:20])
    page.get_by_role("link", name="Next page").click()
    expect(doubts).to_have_text([*mails[20:], charge])

    # A filter begins at the first page. It offers no answer for many, which would also reach the hidden ones.
    page.get_by_role("searchbox").fill("00")
    expect(doubts).to_have_text(mails[:10])
    expect(button(page, "Send all again…")).to_have_count(0)
    page.get_by_label("Kind").select_option("pay")
    expect(page.locator("main")).to_contain_text("Nothing matches")
    page.get_by_role("searchbox").fill("")
    expect(doubts).to_have_text([charge])
    assert page.problems == []


def test_an_approval_comes_before_140_tasks_that_wait_for_an_apps_signal(page, expect, replicas):
    refund = replicas.submit("wait", "refund", "approval")
    orders = submit_many(page, replicas, "wait", "paid", count=140, counted_as="signals")
    page.goto(f"{replicas.dashboards['a']}#/attention")
    approvals, others = listed(page, "Approvals"), listed(page, "Other signals")
    expect(page.locator(".request .title .id")).to_have_text([refund, *orders[120:]])
    expect(approvals).to_be_in_viewport()

    page.get_by_role("link", name="Next page").click()
    expect(others).to_have_text(orders[100:120])
    expect(approvals).to_have_text([refund])
    page.get_by_role("searchbox").fill("007")
    expect(page.locator(".request .title .id")).to_have_text([orders[7]])
    page.set_viewport_size({"width": 320, "height": 700})
    assert page.evaluate(FITS)
    assert page.problems == []
