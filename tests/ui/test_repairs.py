"""Repairs of a paying task through the dashboard, in Chromium against a real replica."""

import json

import pytest
from tests.ui.dashboard import HTML, button
from tests.ui.processes import DashboardReplicas

pytestmark = pytest.mark.slow

FIX = {'raise NonRetryable("the books are closed")': "return receipt"}
NEW_MEMO = {'"memo": "Invoice"': '"memo": "Your invoice"'}
RENAMED = {'effect("pay"': 'effect("payment"'}
NO_FEE = {'    await ctx.effect("fee", transfer, {"to": "the bank"})\n': "", 'effect("charge"': 'effect("debit"'}


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path, "repair_bot.py") as replicas:
        replicas.start("a")
        yield replicas


def fail(replicas, kind, *names):
    tasks = [replicas.submit(kind, str(number), name) for number, name in enumerate(names, start=1)]
    for task in tasks:
        assert "the books are closed" in str(replicas.result(task))
    return tasks


def deploy(replicas, edits):
    replicas.kill("a")
    source = replicas.folder / "bot.py"
    for old, new in edits.items():
        assert old in source.read_text()
        source.write_text(source.read_text().replace(old, new))
    replicas.run(["run", "bot.py:agent", "--name", "a", "--listen", "127.0.0.1:0"])


def stop(replicas, task):
    replicas.call(f"/retry/{task}", {})
    assert "actonce dead retry" in str(replicas.result(task))


def payments(replicas):
    return [json.loads(line) for line in (replicas.folder / "bank.jsonl").read_text().splitlines()]


def confirm(page, label="Retry"):
    """Confirm the dialog, and wait until the replica has taken the retry."""
    with page.expect_response(lambda response: is_retry(response.request)) as answer:
        button(page.get_by_role("dialog"), label).click()
    assert answer.value.ok


def is_retry(request):
    return request.method == "POST" and not request.post_data_json.get("dry_run")


def test_the_safe_choice_ends_a_stopped_task_with_one_payment(page, expect, replicas):
    [task] = fail(replicas, "invoice", HTML)
    deploy(replicas, FIX | NEW_MEMO)
    page.set_viewport_size({"width": 320, "height": 700})
    page.goto(f"{replicas.dashboards['a']}#/dead")
    dialog = page.get_by_role("dialog")

    button(page, "Retry").click()
    expect(dialog.get_by_role("listitem")).to_contain_text([f"finishedEffect pay{task}/pay#0"])
    confirm(page)
    expect(page.locator(".request")).to_contain_text("--accept-differences")

    button(page, "Retry").click()
    expect(dialog.get_by_role("region", name="Earlier")).to_contain_text('"Invoice"')
    expect(dialog.get_by_role("region", name="New")).to_contain_text('"Your invoice"')
    expect(dialog.locator(".option strong")).to_contain_text(["Keep what was done", "Make it again"])
    expect(dialog.get_by_role("radio", checked=True)).to_have_count(0)
    expect(dialog).to_contain_text("<b>&amp;</b>")
    assert page.locator("img[src=x], b").count() == 0
    assert dialog.evaluate("(dialog) => dialog.scrollWidth <= dialog.clientWidth")

    # A choice that sends is shown first, and the operator can go back.
    dialog.get_by_role("radio", name="Make it again").check()
    button(dialog, "Retry").click()
    expect(dialog.get_by_role("region", name="Made again")).to_contain_text(f"{task}/pay#0")
    button(dialog, "Back").click()
    dialog.get_by_role("radio", name="Keep what was done").check()
    confirm(page)
    assert replicas.result(task) == f"receipt for {HTML}"
    assert payments(replicas) == [{"to": HTML, "memo": "Invoice"}]
    assert page.problems == []


def test_the_operator_picks_which_finished_action_is_the_same(page, expect, replicas):
    [task] = fail(replicas, "order", "ada")
    deploy(replicas, FIX | NO_FEE)
    stop(replicas, task)
    page.goto(f"{replicas.dashboards['a']}#/dead")
    dialog = page.get_by_role("dialog")

    button(page, "Retry").click()
    dialog.get_by_role("radio", name="It is the same").check()
    button(dialog, "Retry").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Pick the earlier side effect")
    dialog.get_by_role("radio", name="Effect fee").check()  # not the one that the replica would suggest
    with page.expect_request(is_retry) as sent:
        confirm(page)
    assert sent.value.post_data_json == {"same": [f"{task}/fee#0"]}
    replicas.result(task)
    assert len(payments(replicas)) == 2
    assert page.problems == []


def test_options_run_a_task_again_from_a_step_and_repeat_a_payment(page, expect, replicas):
    [task] = fail(replicas, "invoice", "ada")
    deploy(replicas, FIX | {"return name": "return name.upper()"})
    replicas.call(f"/drop/{task}", {})
    page.goto(f"{replicas.dashboards['a']}#/tasks/{task}")
    dialog = page.get_by_role("dialog")

    button(page, "Retry with options…").click()
    dialog.get_by_label("Run again from").fill("lok up")
    dialog.get_by_label(f"{task}/pay#0").select_option(label="Make it again")
    button(dialog, "Retry").click()
    expect(dialog.get_by_role("alert")).to_contain_text("has no finished step 'lok up'")
    dialog.get_by_label("Run again from").fill("look up")
    button(dialog, "Retry").click()
    expect(dialog.get_by_role("region", name="Finished steps that run again")).to_contain_text("look up")
    expect(dialog.get_by_role("region", name="Made again")).to_contain_text('"ada"')
    assert len(payments(replicas)) == 1
    confirm(page, "Retry and send")
    assert replicas.result(task) == "receipt for ADA"
    assert [payment["to"] for payment in payments(replicas)] == ["ada", "ADA"]


def test_an_answer_is_not_given_to_a_stop_that_was_not_shown(page, expect, replicas):
    [task] = fail(replicas, "invoice", "ada")
    deploy(replicas, RENAMED)
    stop(replicas, task)
    page.goto(f"{replicas.dashboards['a']}#/dead")
    dialog = page.get_by_role("dialog")
    button(page, "Retry").click()
    dialog.get_by_role("radio", name="It is another side effect").check()
    button(dialog, "Retry").click()
    expect(dialog.get_by_role("region", name="The side effect that it was about to send")).to_contain_text("payment")

    replicas.call(f"/rewind/{task}", {"same": [f"{task}/pay#0"]})  # a colleague is quicker
    assert "the books are closed" in replicas.result(task)
    button(dialog, "Retry and send").click()
    expect(page.locator(".toast")).to_contain_text("has changed since it was shown")
    assert len(payments(replicas)) == 1


def test_one_answer_repairs_many_tasks(page, expect, replicas):
    tasks = fail(replicas, "invoice", "ada", "ben")
    deploy(replicas, FIX | RENAMED)
    for task in tasks:
        stop(replicas, task)
    page.goto(f"{replicas.dashboards['a']}#/dead?kind=invoice")
    dialog = page.get_by_role("dialog")

    button(page, "Retry matching…").click()
    dialog.get_by_text("Answer for tasks that have failed with StepsChanged").click()
    dialog.get_by_label("These are unrelated").fill("pay")
    button(dialog, "Retry 2 tasks").click()
    expect(dialog.get_by_role("region", name="New")).to_contain_text("payment")
    expect(button(dialog, "Retry and send")).to_be_visible()
    button(dialog, "Back").click()
    dialog.get_by_label("These are unrelated").fill("")
    dialog.get_by_label("These stand in place").fill("pay\n")
    button(dialog, "Retry 2 tasks").click()
    button(dialog, "Retry").click()
    expect(dialog).to_contain_text("Retried 2 of 2 tasks")
    assert [replicas.result(task) for task in tasks] == ["receipt for ada", "receipt for ben"]
    assert len(payments(replicas)) == 2
    assert page.problems == []
