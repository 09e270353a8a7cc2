"""A click acts on the row at which the operator has aimed, or on nothing, in Chromium against a real replica."""

import pytest
from tests.ui.dashboard import button

pytestmark = pytest.mark.slow

MISSED = "this click did nothing"
CLICK_WHEN_REPLACED = """([x, y]) => {
    const seen = document.elementFromPoint(x, y);
    const observer = new MutationObserver(() => {
        const button = document.elementFromPoint(x, y);
        if (button === seen) return;
        observer.disconnect();
        button.dispatchEvent(new PointerEvent("click", { bubbles: true, detail: 1, pointerType: "touch" }));
    });
    observer.observe(document.querySelector("main"), { childList: true, subtree: true });
}"""


@pytest.fixture
def context_options():
    return {"viewport": {"width": 1280, "height": 1600}}


def centre_of(locator):
    box = locator.bounding_box()
    return box["x"] + box["width"] / 2, box["y"] + box["height"] / 2


def answer(replicas, task):
    replicas.call("/signal", {"task": task, "name": "approval", "value": False})


def states(replicas, tasks):
    return [replicas.call(f"/explain/{task}")["state"] for task in tasks]


@pytest.fixture
def refunds(page, expect, replicas):
    """Four refunds, whose approvals are on the page from top to bottom."""
    replicas.start("a")
    tasks = [replicas.submit("refund", str(euros), euros) for euros in (10, 20, 90_000, 40)]
    page.goto(f"{replicas.dashboards['a']}#/attention")
    expect(page.locator(".request .title .id")).to_have_text(tasks)
    return tasks


def until_rows_rest(page, expect, count):
    expect(page.locator(".request")).to_have_count(count)
    expect(page.locator("button:disabled, button[aria-disabled]")).to_have_count(0)


def test_a_click_of_a_resting_pointer_misses_the_approval_that_has_moved_under_it(page, expect, replicas, refunds):
    until_rows_rest(page, expect, 4)
    x, y = centre_of(button(page, "Approve").nth(1))
    page.mouse.move(x, y)
    answer(replicas, refunds[0])
    until_rows_rest(page, expect, 3)
    assert centre_of(button(page, "Approve").nth(1)) == pytest.approx((x, y), abs=2)

    page.mouse.click(x + 2, y + 1)  # a hand is never quite still
    expect(page.locator(".toast")).to_contain_text(MISSED)
    assert states(replicas, refunds[1:]) == ["held"] * 3

    # The operator has been told, so the next click counts. So does one on the row that then moves up.
    page.mouse.click(x, y)
    assert replicas.result(refunds[2]) is True
    until_rows_rest(page, expect, 2)
    page.mouse.click(x, y)
    assert replicas.result(refunds[3]) is True
    assert states(replicas, [refunds[1]]) == ["held"]
    assert page.problems == []


def test_the_row_that_moves_up_after_an_own_answer_is_the_next_aim(page, expect, replicas, refunds):
    button(page, "Approve").first.click()
    until_rows_rest(page, expect, 3)
    answer(replicas, refunds[1])
    until_rows_rest(page, expect, 2)
    page.mouse.down()
    page.mouse.up()
    expect(page.locator(".toast.bad")).to_contain_text(MISSED)
    assert states(replicas, refunds[2:]) == ["held"] * 2


def test_a_tap_that_was_on_its_way_misses_the_approval_that_has_just_moved(page, expect, replicas, refunds):
    until_rows_rest(page, expect, 4)
    page.evaluate(CLICK_WHEN_REPLACED, centre_of(button(page, "Approve").nth(1)))
    answer(replicas, refunds[0])
    expect(page.locator(".toast")).to_contain_text(MISSED)
    assert states(replicas, refunds[1:]) == ["held"] * 3


def test_the_keyboard_answers_the_row_that_has_the_focus(page, expect, replicas, refunds):
    button(page, "Approve").nth(1).hover()
    button(page, "Approve").nth(1).focus()
    answer(replicas, refunds[0])
    expect(page.locator(".request")).to_have_count(3)
    page.keyboard.press("Enter")
    assert replicas.result(refunds[1]) is True


def test_a_click_misses_the_row_of_a_table_that_has_moved_under_the_pointer(page, expect, replicas):
    replicas.start("a")
    for name in "abc":
        replicas.call("/schedules", {"name": name, "kind": "ship", "payload": None, "cron": "0 9 29 2 *"})
    page.goto(f"{replicas.dashboards['a']}#/schedules")
    rows = page.get_by_role("region", name="Made at run time").locator("tbody tr")
    expect(rows).to_have_count(3)
    button(rows.nth(1), "Pause").hover()
    replicas.call("/schedules/delete", {"name": rows.first.locator(".id").text_content()})
    expect(rows).to_have_count(2)
    expect(button(rows.nth(1), "Pause")).to_be_enabled()
    page.mouse.down()
    page.mouse.up()
    expect(page.locator(".toast")).to_contain_text(MISSED)
    assert [row["paused"] for row in replicas.call("/schedules/created")] == [False, False]
