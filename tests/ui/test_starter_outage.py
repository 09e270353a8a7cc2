"""The project of `actonce init --web` in Chromium, on three replicas behind Caddy, while its model is down."""

import threading

import pytest
from tests.marks import require
from tests.starter.provider import Provider, Refusal, Stream, call, text
from tests.ui.starter_site import Site

pytestmark = pytest.mark.soak

RECORD_NOTICES = """() => {
  window.notices = [];
  const status = document.querySelector(".outage");
  new MutationObserver(() => notices.push(status.textContent)).observe(status, { childList: true });
}"""


def test_the_page_tells_of_an_outage_and_the_answer_follows_once(project, tmp_path, page, expect):
    require("openai")
    provider = Provider()
    with Site(project, tmp_path) as site:
        site.callback(provider.close)
        site.open_own_bot(provider.url)
        page.goto(site.url)
        notice = page.get_by_text("The model is unavailable")
        answer = page.locator("article.assistant").first
        field = page.get_by_role("textbox", name="Message")

        page.get_by_role("button", name="Buy a coffee").click()
        expect(notice).to_be_visible()
        field.fill("Hello?")
        field.press("Enter")
        page.get_by_role("button", name="Stop").click()
        expect(answer).to_have_text("Stopped")
        expect(notice).to_be_hidden()
        expect(field).to_have_value("Hello?")

        provider.replies = [
            call("buy", item="coffee"),
            call("remind", text="drink it", in_seconds=3),
            Stream([{"content": "Your coffee is"}], None),
            Refusal(429, "secret", headers={"Retry-After": "1"}),
        ]
        provider.script = lambda messages: Refusal(503, "secret")
        site.enter_context(provider)
        page.get_by_role("button", name="Regenerate").click()
        page.get_by_role("button", name="Approve").click()
        expect(notice).to_be_visible()
        page.evaluate(RECORD_NOTICES)
        expect(page.locator(".reminder")).to_have_text("Reminder: drink it")

        site.kill(next(name for name in "abc" if "attempt 1 failed" in site.processes[name].output()))
        tab = page.context.new_page()
        tab.goto(page.url)
        expect(tab.get_by_text("The model is unavailable")).to_be_visible()
        expect(tab.locator("article.assistant").first).to_contain_text("Approved")
        assert "secret" not in page.content() + tab.content()
        assert "" not in page.evaluate("notices")

        provider.replies = []
        provider.script = lambda messages: text("Your coffee is ready.")
        for one in (page, tab):
            expect(one.get_by_role("button", name="Send")).to_be_visible()
            expect(one.locator("article")).to_contain_text(["Buy a coffee", "Your coffee is ready.", "Reminder"])
            assert one.locator("article").count() == 3
            assert one.locator("main").inner_text().count("Your coffee is") == 1
        expect(notice).to_be_hidden()
        assert site.take_orders() == 1


def test_the_page_tells_of_a_silent_model_and_still_takes_its_answer(project, tmp_path, page, expect):
    require("openai")
    has_thought = threading.Event()
    with Provider() as provider, Site(project, tmp_path) as site:
        site.callback(has_thought.set)
        provider.script = lambda messages: has_thought.wait() and text("At last.")
        site.open_own_bot(provider.url)
        page.goto(site.url)
        notice = page.get_by_text("This is taking longer than usual")

        page.get_by_role("button", name="What can you do?").click()
        expect(notice).to_be_visible(timeout=15_000)
        page.reload()
        expect(notice).to_be_visible()

        has_thought.set()
        expect(page.locator("article.assistant")).to_have_text("At last.")
        expect(notice).to_be_hidden()
        assert len(provider.requests) == 1
