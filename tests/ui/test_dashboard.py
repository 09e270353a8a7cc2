"""The dashboard in Chromium, against real replicas."""

import json
import re
from urllib.parse import quote

import pytest
from tests.ui.dashboard import FITS, HTML, KEY, SECRET, SECTIONS, assert_only_text, button, open_section, sign_in
from tests.ui.other_origin import post_from_another_origin

from actonce.core.http_protocol import http_token

pytestmark = pytest.mark.slow

SNOWFLAKE = 2**62 + 1


def test_an_operator_finds_a_task_decides_and_watches_a_takeover(page, expect, replicas, tmp_path):
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "secret").chmod(0o600)
    for name in "abc":
        replicas.start(name, "--secret-file=secret")
    admin = http_token(SECRET.encode())
    replicas.use_token(admin)
    chat = replicas.submit("chat", KEY, {"from": HTML, "text": HTML, "id": SNOWFLAKE})
    other = replicas.submit("chat", "other", {"from": "ada", "text": "hello"})
    waiting = [replicas.submit(kind, "1", HTML) for kind in ("refund", "pay", "ship")]
    assert [replicas.result(quote(task, safe="")) for task in (chat, other)] == [HTML, "hello"]
    urls = []
    page.on("request", lambda request: urls.append(request.url))
    main = page.locator("main")

    # A shared link shows nothing before the sign-in, and its page after it. A read token changes nothing.
    reader = replicas.call("/tokens", {"scopes": ["read"]})["token"]
    page.goto(f"{replicas.dashboards['a']}#/attention")
    expect(page.get_by_label("Token")).to_be_visible()
    assert "shop" not in page.content()
    sign_in(page, reader)
    for name in ("Approve", "Send again", "Retry"):
        expect(button(page, name)).to_be_disabled()
    expect(page.locator(".connection")).to_contain_text("read only")
    assert_only_text(page, expect)
    button(page, "Sign out").click()
    sign_in(page, admin)

    button(page, "Approve").click()
    assert replicas.result(waiting[0]) is True
    button(page, "Send again").click()
    button(page.get_by_role("dialog"), "Send again").click()
    assert replicas.result(waiting[1]) == "paid"
    button(page, "Retry").click()
    expect(main).to_contain_text("Nothing needs you")
    assert replicas.result(waiting[2]) == "shipped"

    # Lists name a turn by its message and its conversation.
    for title, names in (("Conversations", [f"chat/{HTML}", HTML]), ("Overview", [HTML, f"chat/{HTML}"])):
        open_section(page, title)
        expect(page.locator("tr", has_text=f"chat/{HTML}").get_by_role("link")).to_have_text(names)
        assert_only_text(page, expect)

    # Search by keyboard. The task's link survives a reload.
    page.keyboard.press("/")
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.keyboard.type("<img")
    expect(page.locator("tbody tr")).to_have_count(1)
    expect(page.get_by_role("searchbox")).to_be_focused()
    for key in ("Tab", "Escape", "j", "Enter"):
        page.keyboard.press(key)
    expect(page.get_by_role("heading", level=1)).to_have_text(chat)
    page.reload()
    expect(page.get_by_role("region", name="Payload")).to_contain_text(str(SNOWFLAKE))
    assert_only_text(page, expect)
    page.get_by_role("link", name=f"chat/{HTML}", exact=True).click()
    expect(page.locator(".chat p")).to_have_text(HTML)
    open_section(page, "Memory")
    page.get_by_role("link", name=HTML).click()
    page.get_by_role("link", name="Show writes").click()
    expect(page.get_by_role("region", name="Latest writes")).to_be_visible()
    assert_only_text(page, expect)

    page.set_viewport_size({"width": 320, "height": 700})
    for title in SECTIONS:
        open_section(page, title)
        assert page.evaluate(FITS), title
    page.set_viewport_size({"width": 1280, "height": 800})

    button(page, "Pause…").click()
    page.get_by_label("What to pause").select_option("kind:ship")
    page.get_by_label("Reason").fill(HTML)
    button(page.get_by_role("dialog"), "Pause").click()
    expect(page.locator(".banners")).to_contain_text("Kind ship is paused")
    assert_only_text(page, expect)
    button(page, "Resume").click()
    expect(page.locator(".banners")).to_be_empty()
    assert replicas.call("/control") == []

    # Kill whichever replica runs the task, and watch from another one.
    task = replicas.submit("long", "1")
    page.goto(f"{replicas.dashboards['a']}#/tasks/{task}")
    victim = page.locator(".lane", has=page.locator(".span.step")).get_attribute("data-replica")
    if victim == "a":
        replicas.call("/submit", {"kind": "long", "key": "1"}, at="b")  # so that b knows it before the page asks
        page.goto(f"{replicas.dashboards['b']}#/tasks/{task}")
        sign_in(page, admin)
        expect(page.locator(".span.step")).to_have_text("before")
    replicas.kill(victim)
    heir = page.locator(".lane", has_text=f"Took over from {victim}")
    expect(heir.locator(".span.step")).to_have_text("after")
    assert heir.get_attribute("data-replica") != victim
    expect(page.locator(f".lane[data-replica={victim}] .span.step")).to_have_text("before")
    open_section(page, "Overview")
    expect(page.locator(".mesh")).to_have_attribute("aria-label", re.compile(f"{victim} is unreachable"))
    expect(page.locator(".mesh .edge.broken")).to_have_count(2)

    assert page.problems == []
    assert not [url for url in urls if admin in url or reader in url or not url.startswith("http://127.0.0.1:")]

    button(page, "Sign out").click()
    sign_in(page, "wrong")
    expect(page.get_by_role("alert")).to_be_visible()
    assert "shop" not in page.content()


COUNT_POLLS = """async () => {
    window.polls = 0;
    (await import("./lib/poller.js")).startPolling(async () => ++window.polls);
}"""
SET_HIDDEN = """(hidden) => {
    Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
}"""


def test_a_new_replica_has_empty_states_obeys_no_other_origin_and_is_missed(page, expect, replicas):
    replicas.start("a")
    page.clock.install()
    page.goto(replicas.dashboards["a"].removesuffix("/"))
    main = page.locator("main")
    expect(main).to_contain_text("No tasks yet")
    for key, text in {
        "n": "Nothing needs you",
        "c": "No conversations",
        "m": "Memory is empty",
        "r": "No dupl",
    }.items():
        page.keyboard.type(f"g{key}")
        expect(main).to_contain_text(text)

    def background():
        return page.evaluate("getComputedStyle(document.body).backgroundColor")

    light = background()
    button(page, "Switch theme").click()
    page.reload()
    expect(main).to_contain_text("No dupl")
    assert background() != light
    assert page.problems == []

    address = f"http://{replicas.addresses['a']}"
    post_from_another_origin(page, f"{address}/control", {"mode": "pause"})
    assert replicas.call("/control") == []
    assert page.request.post(f"{address}/demo/kill/a", data={}).status == 404

    page.evaluate(COUNT_POLLS)
    page.evaluate(SET_HIDDEN, True)
    polls = page.evaluate("polls")
    page.clock.run_for(60_000)
    assert page.evaluate("polls") == polls
    page.evaluate(SET_HIDDEN, False)
    assert page.evaluate("polls") > polls

    open_section(page, "Overview")
    replicas.kill("a")
    expect(page.locator(".banners")).to_contain_text("Disconnected")
    expect(button(page, "Pause…")).to_be_disabled()
    expect(main).to_contain_text("No tasks yet")


CAPTIONS_OF_QUICK_TAKEOVERS = """async () => {
    const event = (type, at_unix_s, epoch) => ({ id: epoch, type, at_unix_s, epoch, replica: "a", name: "b" });
    const takeovers = [1, 2, 3].map((epoch) => event("takeover", 5 + epoch / 100, epoch));
    const { lanes } = await import("./components/lanes.js");
    document.body.append(...lanes([event("submit", 0, null), ...takeovers, event("step", 10, 3)], true));
    return [...document.querySelectorAll(".caption span")]
        .map((caption) => caption.getBoundingClientRect())
        .filter((box) => box.width > 0)
        .flatMap((box) => [Math.round(box.left), Math.round(box.right)]);
}"""


@pytest.mark.soak
def test_large_values_double_clicks_new_writes_and_crowded_timelines(page, expect, replicas):
    replicas.start("a")
    first = replicas.submit("refund", "1", "long " * 50_000)
    page.goto(f"{replicas.dashboards['a']}#/attention")
    page.get_by_role("button", name="Show the value").last.click()
    expect(page.locator(".request pre")).to_contain_text("230,000 more characters")

    # The second click of a double click lands on the request that has moved up.
    second = replicas.submit("refund", "2", "short")
    expect(button(page, "Approve")).to_have_count(2)
    button(page, "Approve").first.click()
    expect(page.locator(".request .id")).to_have_text([second])
    button(page, "Approve").hover()
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    button(page, "Reject").click()
    assert [replicas.result(task) for task in (first, second)] == [True, False]

    # A focused link stays the same link while a poll adds rows above it.
    message = {"from": "ada", "text": "hello"}
    older = replicas.submit("chat", "1", message)
    replicas.result(older)
    page.goto(f"{replicas.dashboards['a']}#/memory/hello?history=1")
    writes = page.get_by_role("region", name="Latest writes")
    writes.get_by_role("link", name=older).focus()
    newer = replicas.submit("chat", "2", {**message, "from": "ben"})
    expect(writes.get_by_role("link", name=newer)).to_be_visible()
    assert page.evaluate("document.activeElement.textContent") == older

    edges = page.evaluate(CAPTIONS_OF_QUICK_TAKEOVERS)
    assert len(edges) >= 4
    assert edges == sorted(edges)
    assert page.problems == []


def test_a_held_task_needs_an_operator_who_can_run_it_anyway(page, expect, replicas):
    replicas.start("a")
    task = replicas.submit("changed", "1", "hello")
    page.goto(f"{replicas.dashboards['a']}#/attention")
    held = page.get_by_role("region", name="Held for a deploy")
    expect(held).to_contain_text("a new step 'new' comes before 'old'")
    held.get_by_role("link", name=task).click()
    expect(page.get_by_role("heading", level=1)).to_have_text(task)
    button(page, "Run anyway").click()
    button(page.get_by_role("dialog"), "Run anyway").click()
    assert replicas.result(task) == "hello"
    open_section(page, "Needs you")
    expect(page.locator("main")).to_contain_text("Nothing needs you")
    assert page.problems == []


def test_a_wait_that_takes_no_boolean_asks_for_a_value_on_every_page(page, expect, replicas):
    def enter(text):
        expect(button(page, "Enter a value…")).to_be_visible()
        for name in ("Approve", "Reject"):
            expect(button(page, name)).to_have_count(0)
        button(page, "Enter a value…").click()
        page.get_by_label("Value, as JSON").fill(text)
        button(page.get_by_role("dialog"), "Send").click()

    replicas.start("a")
    listed = replicas.submit("quote", "1")
    page.goto(f"{replicas.dashboards['a']}#/attention")
    enter("40")
    assert replicas.result(listed) == 40

    opened = replicas.submit("quote", "2")
    page.goto(f"{replicas.dashboards['a']}#/tasks/{opened}")
    expect(page.get_by_role("heading", level=1)).to_have_text(opened)
    enter(str(SNOWFLAKE))
    assert replicas.result(opened) == SNOWFLAKE

    open_section(page, "Chat")
    page.get_by_role("textbox", name="Message").fill("tip")
    page.keyboard.press("Enter")
    enter("3")
    expect(page.get_by_role("log")).to_contain_text("You tipped 3")
    assert page.problems == []


def test_an_operator_creates_pauses_and_deletes_a_schedule(page, expect, replicas):
    replicas.start("a")
    page.goto(f"{replicas.dashboards['a']}#/schedules")
    dialog = page.get_by_role("dialog")
    button(page, "New schedule…").click()
    fields = {"name": HTML, "payload": json.dumps(HTML), "when": "mondays", "conversation": "chat/ada"}
    for name, text in fields.items():
        dialog.locator(f"[name={name}]").fill(text)
    dialog.locator("[name=kind]").select_option("ship")
    button(dialog, "Save").click()
    expect(page.locator("body")).to_contain_text("write minute, hour, day, month and weekday")
    page.problems.clear()

    button(page, "New schedule…").click()
    dialog.locator("[name=when]").fill("0 9 29 2 *")
    button(dialog, "Save").click()
    assert_only_text(page, expect)
    made = page.get_by_role("region", name="Made at run time")
    button(made, "Pause").click()
    expect(made).to_contain_text("paused")
    [row] = replicas.call("/schedules/created?conversation=chat/ada")
    assert (row["name"], row["kind"], row["payload"], row["paused"]) == (HTML, "ship", HTML, True)
    button(made, "Resume").click()
    expect(made).not_to_contain_text("paused")
    page.set_viewport_size({"width": 390, "height": 800})
    assert page.evaluate(FITS)
    button(made, "Delete").click()
    button(dialog, "Delete").click()
    expect(made).to_contain_text("No schedules")
    assert page.problems == []


@pytest.mark.soak
def test_every_page_counts_the_attempts_that_failed(page, expect, replicas):
    replicas.start("a")
    recovered, dead = (replicas.submit("fetch", str(failures), failures) for failures in (1, 2))
    page.goto(f"{replicas.dashboards['a']}#/attention")
    expect(page.get_by_role("region", name="Dead letters")).to_contain_text("2 failed attempts")
    open_section(page, "Tasks")
    expect(page.locator("tr", has_text=dead).locator(".tag")).to_have_text("2 failed attempts")
    expect(page.locator("tr", has_text=recovered).locator(".tag")).to_have_text("1 failed attempt")
    replicas.call(f"/drop/{dead}", {})
    expect(page.locator("tr", has_text=dead).locator(".tag")).to_have_text("1 retry")


def test_a_task_that_has_failed_without_a_result_gets_it_later(page, expect, replicas):
    replicas.start("a")
    task = replicas.submit("pay", "1", "rent")
    page.goto(f"{replicas.dashboards['a']}#/tasks/{quote(task, safe='')}")
    dialog = page.get_by_role("dialog")
    button(page, "Mark as posted").click()
    button(dialog, "Mark as posted").click()
    button(page, "Add result").click()
    dialog.get_by_label("Result").fill('"BY HAND"')
    with page.expect_response(lambda response: response.request.method == "POST"):
        button(dialog, "Add result").click()
    button(page, "Retry").click()
    button(dialog, "Retry").click()
    expect(button(page, "Add result")).to_have_count(0)
    assert replicas.result(task) == "by hand"


def test_a_cancellation_that_comes_too_late_says_how_the_task_has_ended(page, expect, replicas):
    replicas.start("a")
    task = replicas.submit("refund", "1", "May I?")
    page.goto(f"{replicas.dashboards['a']}#/tasks/{task}")
    button(page, "Cancel task").click()
    replicas.call("/signal", {"task": task, "name": "approval", "value": True})
    assert replicas.result(task) is True
    button(page.get_by_role("dialog"), "Cancel task").click()
    expect(page.locator(".toast")).to_have_text(f"{task} was not cancelled, because it had ended: it is done.")
