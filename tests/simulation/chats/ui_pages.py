"""A stand-in for the chat of Vercel's AI SDK. `tests/integrations/chats/test_reopened_chats.py` has the real one."""

import asyncio
from copy import deepcopy
from itertools import count, takewhile

from tests.simulation.chats.chatting import read_events

_ids = count()


class Page:
    def __init__(self, user, chat="ada"):
        self.user = user
        self.chat = chat
        self.messages = []
        self.version = ""
        self.error = None

    async def read(self, query=""):
        return await self.user.ask(f"GET /ai-sdk/reply/{self.chat}/messages?{query}")

    async def load(self):
        """Returns what the replica has sent."""
        page = await self.read(f"since={self.version}")
        kept = [message["id"] for message in self.messages].index(page["after"]) + 1 if page["after"] else 0
        self.messages = [*self.messages[:kept], *deepcopy(page["messages"])]
        self.version = page["version"]
        return page

    async def say(self, text, *files, name=None, **fields):
        parts = [{"type": "file", "mediaType": "image/png", "url": url} for url in files]
        parts.append({"type": "text", "text": text})
        self.messages.append({"id": name or f"m{next(_ids)}", "role": "user", "parts": parts})
        await self._post(**fields)

    async def edit(self, index, text):
        name = self.messages[index]["id"]
        del self.messages[index:]
        await self.say(text, name=name, messageId=name)

    async def regenerate(self, index=-1):
        named = {} if index == -1 else {"messageId": self.messages[index]["id"]}
        del self.messages[index:]
        await self._post(trigger="regenerate-message", **named)

    async def click(self, approved, index=-1, **fields):
        message = self.messages[index]
        part = next(part for part in message["parts"] if part.get("state") == "approval-requested")
        part |= {"state": "approval-responded", "approval": part["approval"] | {"approved": approved, **fields}}
        await self._post(message, messageId=message["id"])

    async def resume(self):
        response = await self.user.request(f"GET /ai-sdk/reply/{self.chat}/stream")
        if response.status != 204:
            await self._read(response, None)

    async def _post(self, continued=None, **fields):
        body = {"id": self.chat, "messages": self.messages, **fields}
        await self._read(await self.user.request("POST /ai-sdk/reply", body), continued)

    async def _read(self, response, message):
        start, *chunks, _ = await read_events(response)
        self.error = None
        if message is None:
            message = {"id": start.get("messageId", f"m{next(_ids)}"), "role": "assistant", "parts": []}
            ids = [one["id"] for one in self.messages]
            index = ids.index(message["id"]) if message["id"] in ids else len(ids)
            self.messages[index : index + 1] = [message]
        for chunk in chunks:
            self._apply(chunk, message["parts"])

    def _apply(self, chunk, parts):
        kind = chunk.pop("type")
        call = next((one for one in reversed(parts) if one.get("toolCallId", 0) == chunk.get("toolCallId")), None)
        if kind == "start-step":
            parts.append({"type": "step-start"})
        elif kind in ("text-start", "reasoning-start"):
            parts.append({"type": kind.removesuffix("-start"), "text": "", "state": "done"})
        elif kind in ("text-delta", "reasoning-delta"):
            parts[-1]["text"] += chunk["delta"]
        elif kind == "tool-input-available":
            if call not in takewhile(lambda part: part["type"] != "step-start", reversed(parts)):
                parts.append(call := {})
            call |= {"type": f"tool-{chunk.pop('toolName')}", "state": "input-available", **chunk}
        elif kind == "tool-approval-request":
            call |= {"state": "approval-requested", "approval": {"id": chunk["approvalId"]}}
        elif kind.startswith("tool-output-"):
            call |= {"state": kind.removeprefix("tool-"), **chunk}
        elif kind == "error":
            self.error = chunk["errorText"]


def without_metadata(messages):
    return [{name: message[name] for name in ("id", "role", "parts")} for message in messages]


def screen(messages):
    """A line for each message, with its texts and the states of its tools."""
    shown = ([part.get("text", part.get("state", "")).strip() for part in one["parts"]] for one in messages)
    return [" | ".join(filter(None, parts)) for parts in shown]


async def reopen(user, chat="ada"):
    page = Page(user, chat)
    await page.load()
    return page


async def assert_reopens(page):
    await asyncio.sleep(1)
    assert without_metadata((await reopen(page.user)).messages) == without_metadata(page.messages)
