"""Chatting in the dashboard, and finding out why a turn failed."""

import fcntl
import re

import pytest
from tests.ui.chat_box import say, task_of
from tests.ui.dashboard import FITS, HTML, SECRET, assert_only_text, button, open_section, sign_in

from actonce.core.http_protocol import http_token

pytestmark = pytest.mark.slow


@pytest.fixture
def hold(tmp_path):
    """Keeps the model in mid-answer until it is closed."""
    with (tmp_path / "model.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield lock


def check_page(page, expect):
    assert_only_text(page, expect)
    for width in (320, 1280):
        page.set_viewport_size({"width": width, "height": 800})
        assert page.evaluate(FITS)


def test_a_chat_outlasts_a_reload_and_a_kill_and_shows_the_prompt_of_a_failure(page, expect, replicas, hold, tmp_path):
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "secret").chmod(0o600)
    for name in "abc":
        replicas.start(name, "--secret-file=secret", "--record-inputs", *(["--witness"] if name == "c" else []))
    admin = http_token(SECRET.encode())
    replicas.use_token(admin)
    while not page.request.get(f"http://{replicas.addresses['c']}/readyz").ok:  # until the witness has its vote
        page.wait_for_timeout(50)
    page.goto(f"{replicas.dashboards['c']}#/chat")
    sign_in(page, admin)
    expect(page.get_by_role("log")).to_contain_text("No messages yet")
    failed = say(page, expect, f"fail {HTML}")
    expect(failed).to_contain_text(f"the model refused: fail {HTML}")

    stopped = say(page, expect, "slowly, please")
    expect(stopped).to_contain_text("Draft of")
    button(page, "Stop").click()
    expect(stopped).to_have_attribute("data-state", "stopped")

    answer = say(page, expect, f"slowly {HTML}")
    draft = answer.locator("p").inner_text()
    page.reload()
    expect(answer.locator("p")).to_have_text(draft)
    replicas.kill(replicas.call("/tasks?state=running", at="c")[0]["claimed_by"])
    expect(answer).to_contain_text("started over")
    expect(answer.locator("p")).to_have_text(re.compile(r"^Draft of \d+: [^:]*$"))
    assert answer.locator("p").inner_text() != draft
    check_page(page, expect)
    hold.close()
    expect(answer.locator("p")).to_have_text(f"You said: slowly {HTML}")

    asking = say(page, expect, f"pay {HTML}")
    expect(asking.locator(".tool")).to_contain_text(HTML)
    page.reload()
    expect(asking).to_contain_text(f"Shall I pay {HTML}?")
    check_page(page, expect)
    button(asking, "Approve").click()
    expect(asking).to_contain_text("Are you sure?")
    button(asking, "Reject").click()
    expect(asking).to_contain_text("You answered [True, False]")

    task = task_of(failed)
    submitter = replicas.call("/tokens", {"scopes": ["submit"]}, at="c")["token"]
    for route in ("timeline", "explain"):
        url = f"http://{replicas.addresses['c']}/{route}/{task}"
        assert page.request.get(url, headers={"authorization": f"Bearer {submitter}"}).status == 403
    failed.get_by_role("link", name="Open turn").click()
    call = page.locator(".events > li", has_text="Error in model")
    expect(call.get_by_role("region", name="Input").locator(".user p")).to_have_text(f"fail {HTML}")
    expect(page.get_by_role("region", name="Traceback").first).to_contain_text("raise ConnectionError(")
    check_page(page, expect)
    steps = page.locator(".events > li", has_text="Step look up")
    steps.locator("summary").click()
    button(steps, "Retry from this step").click()
    expect(page.get_by_role("dialog").locator(".id")).to_have_text(["look up"])
    check_page(page, expect)
    button(page.get_by_role("dialog"), "Retry").click()
    expect(steps).to_have_count(2)
    expect(page.locator(".events summary", has_text="Step model")).to_contain_text("tokens: 1,200 in, 34 out")
    expect(page.locator(".facts div", has_text="Finished steps").locator("dd")).to_have_text("2")

    page.get_by_role("link", name="assistant/dashboard-").click()
    turns = page.get_by_role("region", name="Turns", exact=True).get_by_role("link")
    expect(turns).to_have_text([f"pay {HTML}", f"slowly {HTML}", "slowly, please", f"fail {HTML}"])
    assert task_of(page.locator(".chat .user", has_text="fail")) == task
    check_page(page, expect)
    turns.first.click()
    expect(page.locator(".events")).to_contain_text("Waits for approval")
    expect(page.locator("main")).not_to_contain_text("epoch")
    check_page(page, expect)
    page.get_by_role("link", name="Show internal entries").click()
    expect(page.locator(".events")).to_contain_text("epoch")
    assert page.problems == []


def test_a_message_or_an_approval_that_is_sent_twice_counts_once(page, expect, replicas):
    replicas.start("a")
    page.goto(f"{replicas.dashboards['a']}#/chat/assistant/ada")

    def lose_the_answer(route):
        route.fetch()
        route.abort()

    page.route("**/chat/assistant/ada", lose_the_answer, times=1)
    answer = say(page, expect, "pay the bill")
    expect(page.locator("#toasts")).to_contain_text("did not answer")
    button(page, "Send").click()
    expect(page.get_by_role("textbox", name="Message")).to_have_value("")
    expect(answer).to_contain_text("Shall I pay the bill?")
    [turn] = replicas.call("/chat/assistant/ada")["turns"]

    open_section(page, "Needs you")
    expect(page.locator(".request")).to_contain_text("Shall I pay the bill?")
    button(page, "Approve").click()
    expect(page.locator(".request")).to_contain_text("Are you sure?")
    late = {"task": turn["task"], "name": "approval", "value": True, "key": turn["approvals"][0]["key"]}
    assert not replicas.call("/signal", late)["new"]
    open_section(page, "Chat")
    button(answer, "Reject").click()
    expect(answer).to_contain_text("You answered [True, False]")

    page.get_by_role("link", name="assistant/ada").click()  # a conversation without memory
    expect(page.get_by_role("region", name="Turns").get_by_role("link")).to_have_text(["pay the bill"])
