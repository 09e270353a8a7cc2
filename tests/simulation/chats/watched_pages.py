"""A page that is told when its answer is delayed."""

import asyncio
from contextlib import aclosing

from tests.simulation.chats.chatting import read_events
from tests.simulation.chats.ui_pages import Page, screen

QUERY = "failover=true&delays=true"


class WatchedPage(Page):
    """Asks to be told of delays, as the browser module does."""

    def read(self, query=""):
        return super().read(f"{query}&{QUERY}")

    async def _post(self, continued=None, **fields):
        body = {"id": self.chat, "messages": self.messages, **fields}
        await self._read(await self.user.request(f"POST /ai-sdk/reply?{QUERY}", body), continued)

    async def shown(self):
        await self.load()
        lines = zip(screen(self.messages), self.messages, strict=True)
        return [f"{line} (delayed)" if one.get("metadata", {}).get("delayed") else line for line, one in lines]

    async def next_attempt(self):
        """Follow the chat's changes until the next attempt runs, and return its chunks."""
        changes = await self.user.request("GET /chat-reminders/reply/ada?changes=true")
        async with asyncio.timeout(100), aclosing(changes.stream) as parts:
            async for part in parts:
                if b"version" in part and (await self.load())["running"]:
                    break
        return await read_events(await self.user.request(f"GET /ai-sdk/reply/ada/stream?{QUERY}"))
