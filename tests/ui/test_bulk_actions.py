"""The dashboard's filters, error groups and bulk actions, in Chromium against real replicas."""

import re

import httpx
import pytest
from tests.processes import await_voters
from tests.ui.bulk import bulk_buttons, start_with_secret
from tests.ui.dashboard import FITS, HTML, assert_only_text, button, open_section, sign_in
from tests.ui.processes import WAIT_S, DashboardReplicas

pytestmark = pytest.mark.slow

OUTAGE = "APIConnectionError"
TIMES = "\N{MULTIPLICATION SIGN}"
BAD_ADDRESSES = {
    "dead?knd=reply": "unknown filter “knd”",
    "dead?kind=reply&usr=ada": "unknown filter “usr”",
    "dead?kind=": "“kind” is empty",
    "dead?kind=reply&error=%20": "“error” is empty",
    "dead?within=soon": "soon",
    "dead?since=yesterdy": "yesterdy",
    "dead?kind=rply": "No dead letter matches",
    "tasks?kind=refund&usr=ada": "unknown filter “usr”",
    "tasks?conversation=ada": "KIND/KEY",
    "tasks?state=open": "use 'unfinished'",
}


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path, "outage_bot.py") as replicas:
        yield replicas


def group(page, error):
    return page.locator("tr", has=page.locator(".error-group", has_text=error))


def say(replicas, user, chat, texts, trigger="submit-message"):
    """Send the last of `texts` as a page with `useChat` does, and wait for the end of its turn."""
    token = replicas.call("/user-tokens", {"kind": "reply", "user": user})["token"]
    messages = [{"id": text, "role": "user", "parts": [{"type": "text", "text": text}]} for text in texts]
    response = httpx.post(
        f"http://{replicas.addresses['a']}/ai-sdk/reply",
        json={"id": chat, "messages": messages, "trigger": trigger},
        headers={"authorization": f"Bearer {token}"},
        timeout=WAIT_S,
        trust_env=False,
    )
    assert response.is_success, response.text


def test_an_operator_retries_the_group_of_an_outage_and_repeats_nothing(page, expect, replicas, tmp_path):
    admin = start_with_secret(replicas, tmp_path)
    say(replicas, "ada", "desk", ["a desk"])
    say(replicas, "ben", "lamp", ["a lamp"])
    say(replicas, "cy", "sofa", ["a sofa"])
    failed = [replicas.submit("summarize", str(size), "x" * size) for size in range(3)]
    for task in (*failed, replicas.submit("bug", "1", HTML)):
        replicas.result(task)
    replicas.call(f"/cancel/{replicas.submit('refund', '1')}", {})
    patient = replicas.submit("patient", "1", {"chat": "dee", "text": "hello"})
    main, dialog = page.locator("main"), page.get_by_role("dialog")

    page.goto(f"{replicas.dashboards['a']}#/attention")
    sign_in(page, replicas.call("/tokens", {"scopes": ["read"]})["token"])
    expect(page.locator(".error-group").first).to_have_text(f"6 {TIMES} {OUTAGE}: request * got no answer")
    assert_only_text(page, expect)
    expect(bulk_buttons(page)).to_have_count(0)
    page.locator(".error-group").first.click()
    expect(page.locator(".request")).to_have_count(6)
    expect(bulk_buttons(page)).to_have_count(0)
    button(page, "Sign out").click()
    sign_in(page, admin)

    # A task that waits the outage out is no dead letter, and says why it waits.
    open_section(page, "Tasks")
    page.get_by_role("textbox", name="Error").fill("APIConnection")
    expect(page.locator("tbody tr")).to_have_count(7)
    expect(page.locator("tr", has_text="patient/dee")).to_contain_text("waits out an outage")
    page.get_by_role("link", name="hello").click()
    expect(page.locator(".callout")).to_contain_text("waits out an outage")
    page.goto(f"{replicas.dashboards['a']}#/chat/patient/dee")
    expect(page.locator("[data-state=waiting]")).to_contain_text("waits out an outage")
    replicas.call(f"/cancel/{patient}", {})

    # Ben regenerates his turn, and Cy goes on.
    (tmp_path / "back").touch()
    say(replicas, "ben", "lamp", ["a lamp"], "regenerate-message")
    say(replicas, "cy", "sofa", ["a sofa", "the sofa, please"])
    open_section(page, "Tasks")
    page.get_by_label("User").fill("ben")
    expect(page.locator("tbody .badge")).to_have_text(["done", "replaced"])
    page.locator("tbody .said").last.click()
    expect(page.locator(".heading .badge")).to_have_text("replaced")

    page.set_viewport_size({"width": 320, "height": 700})
    open_section(page, "Dead letters")
    expect(page.locator(".request", has_text="chat has gone on")).to_contain_text("a sofa")
    assert page.evaluate(FITS)
    button(group(page, OUTAGE), "Retry…").press("Enter")
    expect(dialog).to_contain_text("5 tasks match")
    expect(dialog).to_contain_text("1 chat has gone on")
    assert dialog.evaluate("(one) => one.scrollWidth <= one.clientWidth")
    page.keyboard.press("Space")
    expect(button(dialog, "Retry 5 tasks")).to_be_visible()
    assert len(replicas.call("/dead?state=failed")) == 6
    for key in ("Space", "Tab", "Tab", "Enter"):
        page.keyboard.press(key)
    expect(dialog).to_contain_text("Retried 4 of 4 tasks")
    page.keyboard.press("Escape")
    expect(main).to_be_focused()
    assert [replicas.result(task) for task in failed] == ["", "x", "xx"]
    expect(group(page, OUTAGE)).to_contain_text(f"1 {TIMES}")

    # The operator may also run the turn of a chat that has gone on.
    button(group(page, OUTAGE), "Retry…").click()
    dialog.get_by_role("checkbox").uncheck()
    button(dialog, "Retry 1 task").click()
    expect(dialog).to_contain_text("Retried 1 of 1 task")
    button(dialog, "Close").click()

    page.get_by_label("Kind", exact=True).select_option("refund")
    expect(page.locator(".request")).to_have_count(1)
    button(page, "Retry matching…").click()
    expect(dialog).to_contain_text(f"1 {TIMES} cancelled")
    expect(dialog.get_by_role("button")).to_have_text(["Close"])
    button(dialog, "Close").click()

    page.get_by_role("link", name="Clear filters").click()
    button(group(page, HTML), "Drop…").click()
    expect(dialog).to_contain_text("1 task matches")
    expect(dialog).to_contain_text("<b>&amp;</b>")
    assert page.locator("img[src=x], b").count() == 0
    button(dialog, "Drop 1 task").click()
    expect(dialog).to_contain_text("Dropped 1 of 1 task")
    assert replicas.call("/dead?state=failed") == []
    assert page.problems == []


def test_the_overview_leads_to_all_unfinished_tasks(page, expect, replicas):
    replicas.start("a")
    replicas.result(replicas.submit("bug", "1", "broken"))
    replicas.submit("refund", "1")
    replicas.submit("patient", "1", {"chat": "dee", "text": "hello"})
    page.goto(replicas.dashboards["a"])
    page.locator(".tile", has_text="Unfinished").click()
    tab = page.get_by_role("navigation", name="States").locator("[aria-current]")
    expect(tab).to_have_text(re.compile(r"unfinished\s*2"))
    expect(page.locator("tbody tr")).to_have_count(2)
    button(page, "Cancel matching…").click()
    expect(page.get_by_role("dialog")).to_contain_text("2 tasks match")


def test_an_empty_or_mistyped_filter_offers_no_action(page, expect, replicas):
    replicas.start("a")
    replicas.result(replicas.submit("bug", "1", "broken"))
    replicas.submit("refund", "1")
    replicas.submit("patient", "1", {"chat": "dee", "text": "hello"})
    main, dialog = page.locator("main"), page.get_by_role("dialog")
    matching = page.get_by_role("button", name="matching…")
    for address, text in {"dead": "broken", "tasks": "refund/1", **BAD_ADDRESSES}.items():
        page.goto(f"{replicas.dashboards['a']}#/{address}")
        expect(main).to_have_attribute("aria-busy", "false")
        expect(main).to_contain_text(text)
        expect(matching).to_have_count(0)

    # A field whose text is not in the address stops the action.
    page.goto(f"{replicas.dashboards['a']}#/tasks?kind=refund")
    expect(page.locator("tbody tr")).to_have_count(1)
    for label, text in (("Conversation", "ada"), ("User", "  "), ("Before", "12")):
        field = page.get_by_role("form", name="Filters").get_by_label(label)
        field.press_sequentially(text)
        button(page, "Cancel matching…").click()
        expect(page.locator(".toast").last).to_contain_text(re.compile(f"{label}” is not in force", re.IGNORECASE))
        expect(field).to_be_focused()
        expect(dialog).to_have_count(0)
        page.reload()

    # A task that arrives after the dry run is not taken.
    button(page, "Cancel matching…").click()
    expect(dialog).to_contain_text("1 task matches")
    replicas.submit("refund", "2")
    button(dialog, "Cancel 1 task").click()
    expect(dialog).to_contain_text("Cancelled 1 of 1 task")
    assert [row["task"] for row in replicas.call("/tasks?state=cancelled")] == ["refund/1"]


def test_a_bulk_action_goes_on_after_a_lost_answer_and_a_lost_replica(page, expect, replicas):
    for name in "abc":
        replicas.start(name)
    # With three voters, a majority outlives the first.
    await_voters(3, {replicas.processes[name]: address for name, address in replicas.addresses.items()})
    with httpx.Client(base_url=f"http://{replicas.addresses['a']}", timeout=WAIT_S, trust_env=False) as client:
        for key in range(205):
            client.post("/submit", json={"kind": "summarize", "key": key, "payload": "x"}).raise_for_status()
    replicas.result(replicas.submit("bug", "1", "broken"))
    dialog = page.get_by_role("dialog")
    page.goto(f"{replicas.dashboards['a']}#/dead?kind=summarize")
    expect(group(page, OUTAGE)).to_contain_text(f"205 {TIMES}")
    button(page, "Drop matching…").click()
    expect(dialog).to_contain_text("205 tasks match")

    def lose_answer(route):
        route.fetch()
        route.abort()

    def hold_last_batch(route):
        if len(route.request.post_data_json["refs"]) == 200:
            route.continue_()

    page.route("**/bulk/drop", lose_answer, times=1)
    button(dialog, "Drop 205 tasks").click()
    expect(dialog).to_contain_text("Interrupted")
    page.route("**/bulk/drop", hold_last_batch)
    button(dialog, "Continue").click()
    expect(dialog).to_contain_text("Sent 200 of 205")
    replicas.kill("a")
    page.unroute("**/bulk/drop")
    expect(dialog).to_contain_text("Dropped 200 of 205 tasks")

    page.goto(f"{replicas.dashboards['b']}#/dead?kind=summarize")
    expect(group(page, OUTAGE).locator("strong")).to_have_text(f"5 {TIMES}")
    button(page, "Drop matching…").click()
    button(dialog, "Drop 5 tasks").click()
    expect(dialog).to_contain_text("Dropped 5 of 5 tasks")
    assert [row["task"] for row in replicas.call("/dead", at="b")] == ["bug/1"]
