"""Attributes and calls in the dashboard, in Chromium against a real replica."""

import json
from urllib.parse import quote

import httpx
import pytest
from tests.ui.bulk import bulk_buttons
from tests.ui.dashboard import FITS, HTML, button
from tests.ui.processes import WAIT_S, DashboardReplicas

pytestmark = pytest.mark.slow

UNRULY = f"{HTML}\x1b[31m\nstage=paid\u202e"
LARGEST = {f"{'W' * 62}{number:02}": "W" * 256 for number in range(32)}
BAD_FILTERS = {
    "acme": "cannot be read",
    "customer=": "cannot be read",
    "customer=acme open": "cannot be read",
    "open customer=acme": "cannot be read",
    'customer="acme': "cannot be read",
    'customer="\\x"': "cannot be read",
    "customer=acme customer=other": "names “customer” twice",
    " ": "“where” is empty",
    f"customer={'x' * 257}": "the limit is 256 bytes",
}


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path, "attribute_bot.py") as replicas:
        replicas.start("a")
        yield replicas


def submit(replicas, kind, key, **attributes):
    return replicas.call("/submit", {"kind": kind, "key": key, "payload": None, "attributes": attributes})["task"]


def test_the_page_of_a_task_follows_its_attributes_and_shows_them_as_text(page, expect, replicas):
    cart = submit(replicas, "cart", "1", note=UNRULY, id=2**62 + 1)
    page.goto(f"{replicas.dashboards['a']}#/tasks/{cart}")
    values = page.get_by_role("region", name="Attributes").locator("dd")
    expect(values).to_have_text([str(2**62 + 1), json.dumps(UNRULY), "0"])
    replicas.call("/call", {"task": cart, "name": "add", "key": "1", "value": 3, "wait": 60})
    expect(values.last).to_have_text("3")
    assert page.locator("main img, main b").count() == 0
    assert page.problems == []


def listed(page):
    return page.locator("tbody td.lead > .id")


def test_a_click_on_any_value_finds_the_tasks_that_have_it(page, expect, replicas):
    values = [UNRULY, "", "in review", 'a"b\\', "a=b", 2**62 + 1, 2**62, 0.00001, "0.00001", 1e21, True, "\U0001f600"]
    tasks = [submit(replicas, "echo", str(key), __proto__=value) for key, value in enumerate(values)]
    for task in tasks:
        page.goto(f"{replicas.dashboards['a']}#/tasks/{task}")
        expect(page.locator("h1")).to_have_text(task)
        page.get_by_role("region", name="Attributes").get_by_role("link").click()
        expect(listed(page)).to_have_text([task])
        assert page.locator("main img, main b").count() == 0
        assert page.locator(".tags").text_content().isprintable()
    assert page.problems == []


def test_bulk_actions_take_only_what_the_filter_lists(page, expect, replicas):
    for key, customer in enumerate(("acme", "acme", "other")):
        submit(replicas, "echo", str(key), customer=customer, stage="in review", number=key)
        replicas.result(submit(replicas, "broken", str(key), customer=customer))
    box, dialog = page.get_by_role("textbox", name="Attributes"), page.get_by_role("dialog")
    page.goto(f"{replicas.dashboards['a']}#/tasks")
    box.fill('stage="in review"')
    expect(listed(page)).to_have_text(["echo/2", "echo/1", "echo/0"])
    page.get_by_role("link", name="customer=acme").first.click()
    expect(listed(page)).to_have_text(["echo/1", "echo/0"])
    page.reload()
    expect(box).to_have_value('stage="in review" customer=acme')

    # What has been typed is not in force yet, so the action would take more than the box says.
    box.evaluate("(input) => (input.value += ' number=1')")
    button(page, "Cancel matching…").click()
    expect(page.locator("#toasts")).to_contain_text("“Attributes” is not in force")
    page.reload()
    button(page, "Cancel matching…").click()
    expect(dialog).to_contain_text('stage="in review" customer=acme')
    button(dialog, "Cancel 2 tasks").click()
    button(dialog, "Close").click()
    assert [row["task"] for row in replicas.call("/tasks?state=cancelled")] == ["echo/1", "echo/0"]

    page.goto(f"{replicas.dashboards['a']}#/dead?state=failed")
    page.locator(".request").get_by_role("link", name="customer=other").click()
    expect(page.locator(".request .id")).to_have_text(["broken/2"])
    button(page.locator("tbody"), "Drop…").click()
    button(dialog, "Drop 1 task").click()
    button(dialog, "Close").click()
    assert [row["task"] for row in replicas.call("/tasks?state=dropped")] == ["broken/2"]

    page.goto(f"{replicas.dashboards['a']}#/tasks?search=echo&where=number=1")
    expect(listed(page)).to_have_text(["echo/1"])
    assert page.problems == []


def test_a_filter_that_cannot_be_applied_lists_nothing_and_offers_no_action(page, expect, replicas):
    replicas.result(submit(replicas, "broken", "1", customer="acme"))

    def expect_refusal(address, message):
        page.goto(f"{replicas.dashboards['a']}#/{address}")
        expect(page.locator("main")).to_contain_text(message)
        expect(page.locator("main")).not_to_contain_text("broken/1")
        expect(bulk_buttons(page)).to_have_count(0)

    for section in ("tasks", "dead"):
        for where, message in BAD_FILTERS.items():
            page.goto(f"{replicas.dashboards['a']}#/{section}?where=customer=acme")
            expect(page.locator("main")).to_contain_text("broken/1")
            expect_refusal(f"{section}?where={quote(where)}", message)


def test_a_timeline_tells_calls_answers_and_refusals(page, expect, replicas):
    cart, echo = submit(replicas, "cart", "1"), submit(replicas, "echo", "1")
    titles = page.locator(".events .what")

    def call(task, name, value):
        body = {"task": task, "name": name, "key": json.dumps(value), "value": value, "wait": 60}
        return httpx.post(f"http://{replicas.addresses['a']}/call", json=body, timeout=WAIT_S, trust_env=False)

    page.goto(f"{replicas.dashboards['a']}#/tasks/{echo}")
    expect(titles.last).to_have_text("Waits for call say, paid, a timer")
    assert call(echo, "say", UNRULY).json()["result"] == UNRULY
    expect(page.locator("summary", has_text="Answered call say")).to_contain_text(HTML)
    assert page.locator("main img, main b").count() == 0

    page.goto(f"{replicas.dashboards['a']}#/tasks/{cart}")
    expect(page.locator(".callout")).to_contain_text("waits for call 'add'")
    assert [call(cart, "add", value).status_code for value in (3, UNRULY)] == [200, 409]
    parts = ["Received call add", "Answered call add", "Received call add", "Refused call add"]
    expect(titles.filter(has_text="ed call")).to_have_text(parts)
    expect(titles.last).to_have_text("Waits for call add")
    page.locator("summary", has_text="Refused call add").click()
    expect(page.get_by_role("region", name="Reason")).to_contain_text(HTML)
    assert page.locator("main img, main b").count() == 0
    assert page.problems == []


def test_the_largest_attributes_fit_a_narrow_and_a_wide_screen(page, expect, replicas):
    task = submit(replicas, "broken", "1", **LARGEST)
    replicas.result(task)
    for width in (320, 1280):
        page.set_viewport_size({"width": width, "height": 800})
        for address, content in (("tasks", "td .tags"), ("dead", ".request .tags"), (f"tasks/{task}", ".attributes")):
            page.goto(f"{replicas.dashboards['a']}#/{address}")
            expect(page.locator(content)).to_contain_text("W31" if "/" in address else "+29 more")
            assert page.evaluate(FITS)
            assert page.locator(content).evaluate("(list) => list.getBoundingClientRect().right <= innerWidth")


def test_the_box_and_the_list_agree_after_back_and_forward(page, expect, replicas):
    acme, other = (submit(replicas, "echo", name, customer=name) for name in ("acme", "other"))
    box = page.get_by_role("textbox", name="Attributes")
    page.goto(f"{replicas.dashboards['a']}#/tasks?where=customer%3Dacme")
    page.get_by_label("Kind").select_option("echo")  # a new entry in the history, which the typing then changes
    expect(listed(page)).to_have_text([acme])
    box.fill("customer=other")
    expect(listed(page)).to_have_text([other])
    expect(box).to_be_focused()

    page.go_back()
    expect(listed(page)).to_have_text([acme])
    expect(box).to_have_value("customer=acme")

    box.focus()
    page.go_forward()
    expect(listed(page)).to_have_text([other])
    expect(box).to_have_value("customer=other")
    assert page.problems == []
