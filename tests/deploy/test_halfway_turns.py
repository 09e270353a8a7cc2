"""Turns that end halfway, and tabs that stay open, in Chromium, in a project that is installed outside the checkout."""

import faulthandler
import json
import re

import pytest
from tests.deploy.project_chat import last_answer, say
from tests.deploy.tools import program
from tests.docs.web_app import replace_once
from tests.lab.project.hosting import Engine
from tests.ui.conftest import context_options, expect, page  # noqa: F401

from . import origins
from .hosts import Host
from .image import Image
from .model import Model
from .script import run_deploy
from .stack import REPLICAS

pytestmark = pytest.mark.soak

LOG_OUT = '<form method="post" action="/api/logout"><button>Log out</button></form>'


class Waiter(Model):
    """Calls a tool for each item that is asked for. To "What happened?", it says the results that it can read."""

    is_down = False
    replica = None
    """The latest that has asked."""

    def deltas(self, replica, messages):
        self.replica = replica
        if self.is_down:
            raise ConnectionError
        text = next(one["content"] for one in reversed(messages) if one["role"] == "user")
        if messages[-1]["role"] == "tool":
            yield {"content": "That is all."}
        elif "What happened?" in text:
            yield {"content": " ".join(["I read:", *(one["content"] for one in messages if one["role"] == "tool")])}
        elif "Remind me" in text:
            yield self._call(0, "remind", text="stretch", in_seconds=1)
        elif items := re.findall("coffee|tea|sandwich", text):
            yield from (self._call(index, "buy", item=item) for index, item in enumerate(items))
        else:
            yield {"content": f"You said: {text}"}

    def _call(self, index, name, **arguments):
        function = {"name": name, "arguments": json.dumps(arguments)}
        return {"tool_calls": [{"index": index, "id": f"call_{next(self.numbers)}", "function": function}]}


@pytest.fixture(scope="module")
def model():
    with Waiter(REPLICAS) as model:
        yield model


@pytest.fixture(scope="module")
def host(model, tmp_path_factory):
    program("caddy")
    program("npm")
    faulthandler.cancel_dump_traceback_later()  # the installations may take minutes
    folder = tmp_path_factory.mktemp("halfway")
    project, _ = origins.write_project(origins.folder, folder)
    replace_once(project / "app" / "bot.py", 'timeout="1d"', 'timeout="2s" if item == "sandwich" else "1d"')
    replace_once(project / "web" / "src" / "ChatList.jsx", "</nav>", f"{LOG_OUT}</nav>")
    replace_once(project / ".env", r"\Z", f"OPENAI_BASE_URL={model.url}\n")
    with Host(project, Image(project, folder / "image"), "a") as host:
        host.succeeds("deploy.sh")
        host.start_caddy()
        yield host


class Customer:
    """A new guest with an open tab."""

    def __init__(self, host, tab, expect):  # noqa: F811
        self.tab = tab
        self.expect = expect
        self._host = host
        self._earlier_orders = len(host.items())
        tab.goto(host.url)

    def says(self, text, answer):
        say(self.tab, text)
        self.reads(answer)

    def reads(self, answer):
        self.expect(last_answer(self.tab)).to_contain_text(answer)
        self.expect(self.tab.get_by_role("img", name="Working")).to_be_hidden()

    def approves(self, question):
        self.tab.locator(".approval.open", has_text=question).get_by_role("button", name="Approve").click()

    def buys_the_first_of_two(self):
        say(self.tab, "Buy a coffee and a tea")
        self.approves("coffee")
        self.reads("Buy one tea")

    def finds(self, items, cards):
        """Check that the model, the shop and the page agree, also after a reload."""
        self.says("What happened?", "I read:")
        assert re.findall(r"One (\w+) is ordered", last_answer(self.tab).inner_text()) == items
        assert self._host.items()[self._earlier_orders :] == items
        for _ in ("live", "after a reload"):
            self.expect(self.tab.locator(".outcome")).to_have_text(cards)
            self.expect(self.tab.get_by_role("alert")).to_have_count(0)
            self.tab.reload()


@pytest.fixture
def customer(host, model, page, expect):  # noqa: F811
    model.is_down = False
    return Customer(host, page, expect)


def test_typing_at_the_second_card_keeps_the_first_order(customer):
    customer.buys_the_first_of_two()
    customer.finds(["coffee"], ["Approved", "No longer open"])


@pytest.mark.parametrize("stops", [True, False], ids=["stopped", "waited out"])
def test_both_orders_outlast_a_failure_of_the_provider(customer, model, stops):
    customer.buys_the_first_of_two()
    model.is_down = True
    customer.approves("tea")
    customer.expect(customer.tab.get_by_text("The model is unavailable.")).to_be_visible()
    if stops:
        customer.tab.get_by_role("button", name="Stop").click()
        customer.reads("Stopped")
    model.is_down = False
    customer.reads("Stopped" if stops else "That is all.")
    customer.finds(["coffee", "tea"], ["Approved", "Approved"])


def test_a_kill_between_the_cards_repeats_nothing(customer, host, model):
    customer.buys_the_first_of_two()
    killed = model.replica
    host.processes[killed].close()
    customer.approves("tea")
    customer.reads("That is all.")
    host.start(killed, host.image)
    host.until_healthy(killed, host.image)
    customer.finds(["coffee", "tea"], ["Approved", "Approved"])


def test_new_prices_leave_the_bought_item_alone_and_ask_again_for_the_other(customer, host, tmp_path):
    customer.buys_the_first_of_two()
    replace_once(host.project / "app" / "bot.py", '3.50, "tea": 2.80', '4.20, "tea": 3.10')
    running = dict.fromkeys(host.apps, host.image)
    host.image = Image(host.project, tmp_path / "image", cache=host.image)
    assert run_deploy(host.project, [], Engine(host, running, host.image)) == 0
    customer.approves("2.80")
    customer.approves("3.10")
    customer.reads("That is all.")
    assert [one["body"]["euros"] for one in host.orders(host.image)[-2:]] == [3.50, 3.10]
    customer.finds(["coffee", "tea"], ["Approved", "Approved"])  # the new question has replaced the old card


def test_a_card_expires(customer):
    customer.says("Buy a sandwich", "That is all.")
    customer.finds([], ["Expired"])


def test_an_edit_keeps_a_delivered_reminder(customer, host):
    tab = customer.tab
    host.actonce("pause", "--kind=reminder")
    customer.says("Remind me", "That is all.")
    customer.says("Helo", "You said: Helo")
    host.actonce("resume", "--kind=reminder")
    customer.reads("Reminder: stretch")
    tab.get_by_role("button", name="Edit").last.click()
    tab.get_by_label("Edited text").fill("Hello")
    tab.get_by_role("button", name="Save and send").click()
    for _ in ("live", "after a reload"):
        customer.reads("You said: Hello")
        customer.expect(tab.locator("article.assistant")).to_have_count(3)
        customer.expect(tab.locator(".reminder")).to_have_text("Reminder: stretch")
        tab.reload()


def test_logging_out_empties_another_tab(customer, host):
    customer.says("My diary", "You said: My diary")
    other = customer.tab.context.new_page()
    other.goto(customer.tab.url)
    customer.expect(last_answer(other)).to_be_visible()
    other.get_by_role("button", name="Log out").click()
    for tab in (customer.tab, other):
        customer.expect(tab.get_by_text("How can I help?")).to_be_visible()
        customer.expect(tab.get_by_text("My diary")).to_have_count(0)


def test_tabs_that_were_open_during_a_restore_recover(customer, host):
    def new_tab():
        return Customer(host, customer.tab.context.new_page(), customer.expect)

    clicking, typing, late = new_tab(), new_tab(), new_tab()
    customer.says("Buy a coffee", "Buy one coffee")
    for one in (clicking, typing):
        one.says("Before", "You said: Before")
    file = host.succeeds("backup.sh").splitlines()[-1]
    customer.approves("coffee")
    customer.reads("That is all.")
    for one in (typing, late):
        one.says("After", "You said: After")
    clicking.says("Buy a tea", "Buy one tea")

    host.stop()
    clicking.approves("tea")
    say(typing.tab, "Meanwhile")
    host.succeeds("restore.sh", "--discard", file)
    host.start_caddy()

    late.expect(late.tab.get_by_text("How can I help?")).to_be_visible()
    for one, texts in ((typing, ["Before", "Meanwhile"]), (clicking, ["Before"]), (late, [])):
        one.expect(one.tab.locator(".bubble")).to_have_text(texts)
        one.expect(one.tab.get_by_role("alert")).to_have_count(0)
        one.says("Again", "You said: Again")
    customer.approves("coffee")  # its card is open again
    customer.reads("That is all.")
    customer.finds(["coffee"], ["Approved"])
