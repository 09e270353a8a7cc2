"""An operator retries the failed turns of the project of `actonce init --web`, while their page is open in Chromium."""

import pytest
from tests.marks import require
from tests.starter.provider import Provider, Refusal, call, text
from tests.ui.starter_site import Site

from actonce import SyncClient

pytestmark = pytest.mark.slow


def test_retried_turns_appear_in_the_open_page_and_replaced_ones_do_not_run(project, tmp_path, page, expect):
    require("openai")
    with Provider() as provider, Site(project, tmp_path) as site:
        site.open_own_bot(provider.url)
        page.goto(site.url)
        answers = page.locator("article.assistant")
        try_again = page.get_by_role("button", name="Try again")

        def send(message):
            page.get_by_role("textbox", name="Message").fill(message)
            page.get_by_role("button", name="Send").click()

        def retry(**options):
            with SyncClient(site.addresses["a"], secret=(tmp_path / "secret").read_text()) as client:
                return [row["state"] for row in client.retry_tasks(kind="reply", since="2h", **options)]

        provider.script = lambda messages: Refusal(402)
        page.get_by_role("button", name="Buy a coffee").click()
        with page.expect_response("**/ai-sdk/reply?*"):
            try_again.click()
        expect(try_again).to_be_visible()
        send("Hello?")
        expect(answers).to_have_count(2)
        expect(try_again).to_be_visible()

        provider.replies = [text("Hello!")]
        assert retry(skip_continued=True) == ["skipped", "retried"]
        expect(answers.last).to_have_text("Hello!")
        expect(try_again).to_be_hidden()

        provider.replies = [call("buy", item="coffee"), text("Your coffee is ready."), text("Goodbye.")]
        assert retry() == ["retried"]
        answers.first.get_by_role("button", name="Approve").click()
        expect(answers).to_contain_text(["Your coffee is ready.", "Hello!"])
        send("Thanks")
        expect(answers.last).to_have_text("Goodbye.")
        said = [one["content"] for one in provider.messages if one["role"] != "tool" and "tool_calls" not in one]
        assert said == ["Buy a coffee", "Your coffee is ready.", "Hello?", "Hello!", "Thanks"]

        shown = page.locator("article").all_text_contents()
        page.reload()
        expect(page.locator("article")).to_have_text(shown)
        assert site.take_orders() == 1
