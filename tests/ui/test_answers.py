"""The dashboard answers only the question that it shows, and only with a value that fits."""

import pytest

pytestmark = pytest.mark.slow

HTML = '<img src=x onerror="window.ran=1">'


def button(scope, name):
    return scope.get_by_role("button", name=name, exact=True)


@pytest.mark.parametrize("label", ["Approve", "Reject"])
def test_an_answer_to_a_question_that_has_just_closed_is_refused(page, expect, replicas, label):
    replicas.start("a")
    task = replicas.submit("refunds", "1", [20, 90_000])
    page.goto(f"{replicas.dashboards['a']}#/attention")
    expect(page.locator(".request")).to_contain_text("Refund 20 euros?")

    def let_a_colleague_be_first(route):
        replicas.call("/signal", {"task": task, "name": "approval", "value": False})
        route.continue_()

    page.route("**/signal", let_a_colleague_be_first, times=1)
    button(page, label).click()
    expect(page.get_by_text("is not open, so this answer has changed nothing")).to_be_visible()

    expect(page.locator(".request")).to_contain_text("Refund 90000 euros?")
    button(page, "Reject").focus()
    page.keyboard.press("Enter")
    assert replicas.result(task) == [False, False]


@pytest.mark.parametrize("place", ["attention", "tasks/haggle/1"])
def test_the_dialog_shows_the_question_and_the_type_and_refuses_a_wrong_value(page, expect, replicas, place):
    replicas.start("a")
    task = replicas.submit("haggle", "1", f"How much for {HTML}?")
    page.goto(f"{replicas.dashboards['a']}#/{place}")
    button(page, "Enter a value…").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("How much for <img src=x")
    expect(dialog).to_contain_text('Offer: {"euros": integer, "note": text or absent}')

    value = dialog.get_by_label("Value, as JSON")
    for wrong, reason in [
        ("40", "The value must be {"),
        ('{"note": "hi"}', 'lacks the field "euros"'),
        ('{"euros": "forty"}', "The value.euros must be integer."),
    ]:
        value.fill(wrong)
        button(dialog, "Send").click()
        assert reason in value.evaluate("(input) => input.validationMessage")

    value.fill('{"euros": 40}')
    button(dialog, "Send").click()
    assert replicas.result(task) == 40
    assert page.evaluate("window.ran") is None
    assert page.problems == []
