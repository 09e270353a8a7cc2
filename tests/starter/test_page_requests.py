"""The starter's bot on a real replica, with the requests that its page sends."""

import asyncio

import httpx
import pytest
from tests.starter.provider import Refusal, call, text

from actonce import Replica

pytestmark = pytest.mark.slow


class Page:
    def __init__(self, http):
        self._http = http
        self.messages = []

    async def say(self, words):
        """Return the answer's message, as the reopened chat has it."""
        new = {"id": f"m{len(self.messages)}", "role": "user", "parts": [{"type": "text", "text": words}]}
        request = {"id": "lunch", "messages": [*self.messages, new], "timeZone": "Asia/Tokyo"}
        (await self._http.post("/ai-sdk/reply", json=request)).raise_for_status()
        self.messages = (await self._http.get("/ai-sdk/reply/lunch/messages")).json()["messages"]
        return self.messages[-1]


@pytest.fixture
def on_the_page(load, provider):
    async def serve(scenario):
        async with Replica(load("app.bot").agent, name="a", data="a", listen="127.0.0.1:0", new=True) as replica:
            await replica.settled()
            headers = {"Authorization": f"Bearer {await replica.user_token('reply', 'ada')}"}
            async with httpx.AsyncClient(base_url=f"http://{replica.address}", headers=headers, timeout=60) as http:
                await scenario(Page(http))

    return lambda scenario: asyncio.run(serve(scenario))


def test_the_page_shows_reasoning_and_tools_and_the_model_remembers_them(on_the_page, provider):
    async def scenario(page):
        provider.replies = [call("remind", {"reasoning": "Hm."}, text="tea", in_seconds=600), text("Set.")]
        answer = await page.say("Remind me")
        assert all(shown in str(answer["parts"]) for shown in ("Hm.", "The reminder is set.", "Set."))
        await page.say("Thanks")
        assert [one["content"] for one in provider.messages[2:]] == ["The reminder is set.", "Set.", "Thanks"]
        assert "Asia/Tokyo" in provider.requests[-1]["messages"][-1]["content"]

    on_the_page(scenario)


def test_a_message_typed_during_an_approval_reaches_the_model(on_the_page, provider):
    async def scenario(page):
        provider.replies = [call("buy", item="coffee")]
        assert "approval-requested" in str(await page.say("A coffee"))
        assert "Done." in str(await page.say("Make it a tea"))
        assert [one["content"] for one in provider.messages] == [
            "A coffee",
            "",
            "This call was not carried out.",
            "Buy one coffee for €3.50?\n\n(This answer was not finished.)",
            "Make it a tea",
        ]

    on_the_page(scenario)


def test_a_refused_message_is_explained_and_the_chat_goes_on(on_the_page, provider):
    async def scenario(page):
        provider.script = lambda messages: Refusal(403) if "rude" in str(messages) else text("Done.")
        assert "has refused this message" in str((await page.say("Something rude"))["parts"])
        assert "Done." in str(await page.say("Sorry"))

    on_the_page(scenario)
