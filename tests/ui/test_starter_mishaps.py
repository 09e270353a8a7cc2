"""The page of `actonce init --web` loses nothing and does not lock up, in Chromium under the project's own dev.py."""

import json
import re
import subprocess
import threading

import pytest
from tests.processes import WAIT_S
from tests.release.program import CURRENT
from tests.starter.provider import Provider, Refusal, Stream, call, text, without_time
from tests.ui.starter_dev import running_dev, write_project

from actonce.core.auth.conversation_tokens import Grant, sign
from actonce.core.user_keys import user_prefix
from actonce.lab.processes import free_port

pytestmark = pytest.mark.slow

SET_HIDDEN = """(hidden) => {
  Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
}"""
STATUS_OF = """async ([method, path, token]) => {
  const response = await fetch(path, { method, headers: { authorization: `Bearer ${token}` } });
  return response.status;
}"""


class Model(Provider):
    """Answers by the user's first word. After a tool call, it does what `after_tool` returns."""

    def reset(self):
        self.goes_on = threading.Event()
        self.after_tool = lambda: text("Done.")
        self.script = self._answer
        self.requests.clear()

    def variables(self):
        return {"OPENAI_BASE_URL": self.url, "OPENAI_API_KEY": "unused", "no_proxy": "127.0.0.1"}

    def _answer(self, messages):
        if messages[-1]["role"] == "tool":
            return self.after_tool()
        said = without_time(messages[-1]["content"])
        match said.split():
            case ["slow", *_]:
                return Stream([{"content": "Once"}, self.goes_on, {"content": " upon a time."}])
            case ["buy", item]:
                return call("buy", item=item)
            case ["remind", seconds]:
                return call("remind", text="stretch", in_seconds=int(seconds))
        return text(f"You said {said}.")


@pytest.fixture(scope="module")
def server():
    with Model() as server:
        yield server


@pytest.fixture
def model(server):
    server.reset()
    yield server
    server.goes_on.set()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    write_project(folder)
    return folder


@pytest.fixture(scope="module")
def dev(folder, server):
    with running_dev(folder, free_port(5), server.variables()) as process:
        yield process


@pytest.fixture
def tab(dev, model, page, expect):
    return Tab(page, expect, dev.url)


class Tab:
    def __init__(self, page, expect, url):
        page.goto(url)
        self.page = page
        self._expect = expect
        self.messages = page.locator(".bubble")
        self.answers = page.locator("article.assistant")
        self.field = page.get_by_role("textbox", name="Message")
        self.unread = page.locator("aside a", has=page.get_by_role("img", name="unread"))

    def another(self, url):
        return Tab(self.page.context.new_page(), self._expect, url)

    def button(self, name):
        return self.page.get_by_role("button", name=name, exact=True)

    def send(self, message):
        self.field.fill(message)
        self._expect(self.button("Send")).to_be_enabled()
        self.button("Send").click()

    def say(self, message, answer=None):
        self.send(message)
        self._expect(self.answers.last).to_contain_text(answer or f"You said {message}.")

    def leave(self):
        self.page.locator("aside").get_by_role("button", name="New chat").click()
        self._expect(self.page.get_by_text("How can I help?")).to_be_visible()

    def open(self, title):
        self.page.locator("aside").get_by_role("link", name=title).click()
        self._expect(self.messages.first).to_have_text(title)

    def set_hidden(self, is_hidden):
        """A headless browser shows all its tabs at once."""
        self.page.evaluate(SET_HIDDEN, is_hidden)


def test_ten_running_chats_can_be_left_and_reopened(tab, model, expect):
    titles = [f"slow {number}" for number in range(10)]
    for title in titles:
        tab.say(title, "Once")
        tab.leave()
    for title in [titles[0]] * 8 + titles:
        tab.open(title)
        expect(tab.answers).to_have_text("Once")
        tab.leave()
    tab.open(titles[0])
    expect(tab.answers).to_have_text("Once")
    model.goes_on.set()
    expect(tab.answers).to_have_text("Once upon a time.")
    assert len(model.requests) == len(titles)
    assert tab.page.problems == []


def test_hidden_tabs_with_running_answers_leave_connections_for_the_others(tab, dev, model, expect):
    tabs = []
    for number in range(7):  # a browser has six connections for all of them
        tabs.append(tab.another(dev.url))
        tabs[-1].say(f"slow {number}", "Once")
        tabs[-1].set_hidden(True)
    tabs[0].set_hidden(False)
    expect(tabs[0].button("Stop")).to_be_visible()
    model.goes_on.set()
    tabs[1].set_hidden(False)
    for one in tabs[:2]:
        expect(one.answers).to_have_text("Once upon a time.")


def test_messages_and_drafts_outlast_a_restart_of_dev(model, tmp_path, page, expect):
    write_project(tmp_path)
    port = free_port(5)
    with running_dev(tmp_path, port, model.variables()) as dev:
        tab = Tab(page, expect, dev.url)
        tab.say("first")
        expect(tab.button("Send")).to_be_visible()
        page.evaluate("window.isOld = true")
    tab.send("second")
    tab.leave()
    tab.send("in a new chat")
    tab.field.fill("half a thought")

    with running_dev(tmp_path, port, model.variables()):
        page.wait_for_function("!window.isOld")  # Vite reloads the page
        expect(tab.answers).to_have_text(["You said in a new chat."])
        expect(tab.field).to_have_value("half a thought")
        tab.open("first")
        expect(tab.answers).to_have_text(["You said first.", "You said second."])
        page.reload()
        expect(tab.messages).to_have_text(["first", "second"])
    histories = sorted(len(request["messages"]) for request in model.requests)
    assert histories == [2, 2, 4]  # each was sent once, and "second" with its chat


def test_the_next_user_of_a_tab_neither_sends_nor_reads_what_was_unsent(tab, model, expect):
    tab.say("first")
    tab.page.route("**/ai-sdk/reply?*", lambda route: route.abort())
    tab.send("private")
    tab.field.fill("also private")
    address = tab.page.url
    tab.page.context.clear_cookies()
    tab.page.reload(wait_until="commit")
    tab.page.wait_for_url(lambda url: "chat=" in url and url != address)
    tab.page.unroute("**/ai-sdk/reply?*")
    tab.page.goto(address)
    expect(tab.page.get_by_text("How can I help?")).to_be_visible()
    expect(tab.field).to_have_value("")
    tab.say("mine")
    assert "private" not in json.dumps(model.requests)


def test_a_made_up_token_opens_no_chat(tab, expect):
    tab.say("mine")
    user = tab.page.evaluate("fetch('/api/token', { method: 'POST' }).then((answer) => answer.json())")["user"]
    chat = tab.page.url.partition("chat=")[2]
    soon_ms = tab.page.evaluate("Date.now()") + 600_000
    unsigned = sign(Grant(kind="reply", key=user_prefix(user), expires_ms=soon_ms, issuer="", user=user), secrets=[])
    for token in ("made-up", unsigned, ""):
        for method, path in (("GET", "/chat/reply"), ("DELETE", f"/chat/reply/{chat}")):
            assert tab.page.evaluate(STATUS_OF, [method, f"{path}?user={user}", token]) == 401
    tab.page.reload()
    expect(tab.answers).to_have_text("You said mine.")


def test_the_readmes_commands_reach_the_bot_and_the_dashboard(dev, model, folder, page, expect):
    replica = f"127.0.0.1:{dev.ports[2]}"
    environment = CURRENT.environment(ACTONCE_SECRET_FILE="actonce-data/dev.secret", ACTONCE_AT=replica)

    def actonce(*arguments, typed=""):
        command = [*CURRENT.command, *arguments]
        return subprocess.check_output(command, input=typed, cwd=folder, env=environment, text=True, timeout=WAIT_S)

    assert "You said hello." in actonce("chat", typed="hello\n")
    page.goto(f"http://{replica}/ui")
    page.get_by_label("Token").fill(actonce("token", "create", "--scope", "admin"))
    page.keyboard.press("Enter")
    expect(page.get_by_role("link", name="Tasks").first).to_be_visible()


@pytest.mark.parametrize("action", ["regenerate", "edit"])
def test_a_tab_that_is_out_of_date_removes_no_later_message(tab, expect, action):
    tab.say("one")
    stale = tab.another(tab.page.url)
    expect(stale.answers).to_have_text("You said one.")
    stale.set_hidden(True)  # so it hears of no change
    tab.say("two")

    if action == "edit":
        stale.button("Edit").click()
        stale.page.get_by_role("textbox", name="Edited text").fill("uno")
    stale.button("Regenerate" if action == "regenerate" else "Save and send").click()
    refusal = stale.page.get_by_text("has newer messages")
    expect(refusal).to_be_visible()
    stale.set_hidden(False)
    tab.page.reload()
    for one in (tab, stale):
        expect(one.answers).to_have_text(["You said one.", "You said two."])
    expect(refusal).to_be_visible()

    with stale.page.expect_response("**/ai-sdk/reply?*") as repeated:
        stale.button("Regenerate" if action == "regenerate" else "Save and send").click()
    assert repeated.value.ok
    expect(refusal).to_be_hidden()


def test_a_chat_whose_reminder_came_while_the_page_was_closed_is_unread(tab, dev, expect):
    for count, (message, answer) in enumerate([("read", None), ("remind 12", "Done.")], 1):
        tab.leave()
        tab.say(message, answer)
        expect(tab.button("Send")).to_be_visible()
        tab.page.reload()  # the list then has the chat as it is after its answer
        expect(tab.page.locator("aside a")).to_have_count(count)
    chat = tab.page.url.partition("chat=")[2]
    token = tab.page.request.post(f"{dev.url}/api/token").json()["token"]
    tab.page.goto("about:blank")
    transcript = {"url": f"{dev.url}/chat/reply/{chat}", "headers": {"authorization": f"Bearer {token}"}}
    dev.until("the reminder", lambda: "Reminder: stretch" in tab.page.request.get(**transcript).text(), WAIT_S)

    later = tab.another(dev.url)
    expect(later.unread).to_have_text(["remind 12"])
    later.page.reload()
    expect(later.unread).to_have_text(["remind 12"])
    later.open("remind 12")
    expect(later.answers.last).to_have_text("Reminder: stretch")
    expect(later.unread).to_have_count(0)
    later.page.goto(dev.url)
    expect(later.page.locator("aside a")).to_have_count(2)
    expect(later.unread).to_have_count(0)


@pytest.mark.parametrize("failure", [Refusal(401), text(""), Refusal(503)], ids=["refused", "empty", "down"])
def test_a_purchase_is_confirmed_although_the_model_fails_after_it(tab, model, folder, expect, failure):
    orders = folder / "actonce-data" / "orders.jsonl"
    orders_before = orders.read_text().count("\n") if orders.exists() else 0
    model.after_tool = lambda: failure
    tab.send("buy coffee")
    tab.button("Approve").click()
    confirmation = tab.page.get_by_text("One coffee is ordered, for €3.50.")
    if failure == Refusal(503):
        expect(tab.page.get_by_text("The model is unavailable")).to_be_visible()
        expect(confirmation).to_be_visible()
        tab.button("Stop").click()

    for _ in ("as streamed", "as stored"):
        notices = tab.page.locator(".messages :is(.notice, .note, .failure, em)", has_not_text="Stopped")
        expect(notices).to_contain_text(["You need not ask for it again"])
        expect(notices).to_have_count(1)
        expect(confirmation).to_be_visible()
        expect(tab.page.get_by_role("button", name=re.compile("Try again|Regenerate"))).to_have_count(0)
        expect(tab.answers).not_to_contain_text("try again")
        tab.page.reload()
    assert orders.read_text().count("\n") == orders_before + 1


@pytest.mark.parametrize("words", [[], [{"content": "It is"}]], ids=["from the start", "midway"])
def test_a_reminder_comes_while_the_model_hangs(tab, model, expect, words):
    model.after_tool = lambda: Stream([*words, model.goes_on, {"content": " set."}])
    tab.send("remind 4")
    expect(tab.page.locator(".reminder")).to_have_text("Reminder: stretch")  # the model's timeout is two minutes
    expect(tab.button("Stop")).to_be_visible()
    model.goes_on.set()
    expect(tab.button("Send")).to_be_visible()
    expect(tab.answers).to_contain_text(["set.", "Reminder: stretch"])
    expect(tab.answers).to_have_count(2)
