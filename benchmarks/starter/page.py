"""A person at the project's page. It sends the requests that the browser module and the page's code send."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any
from urllib.parse import urlencode

from benchmarks.starter.workload import APPROVAL_QUESTION, answer_pieces, expect, is_purchase, question, tool_result

Request = Callable[[str, str, object], AsyncGenerator[bytes]]
"""Takes a method, a target and a JSON body or None. Yields the response's body, and raises if that is a refusal."""

LIST_REFRESH_S = 5.0


async def read_json(request: Request, method: str, target: str, body: object = None) -> Any:
    return json.loads(b"".join([part async for part in request(method, target, body)]))


async def read_events(parts: AsyncGenerator[bytes]) -> AsyncIterator[Any]:
    rest = b""
    async with aclosing(parts):
        async for part in parts:
            *lines, rest = (rest + part).split(b"\n")
            for line in lines:
                if line.startswith(b"data: {"):
                    yield json.loads(line.removeprefix(b"data: "))


async def count_reminders(as_operator: Request) -> int:
    found, after = 0, ""
    while rows := await read_json(as_operator, "GET", f"/schedules/created?{urlencode({'after': after})}"):
        found, after = found + len(rows), rows[-1]["cursor"]
    return found


class Page:
    """One chat. `request` carries the token of its user."""

    def __init__(self, request: Request, person: int, pieces: int) -> None:
        self._request = request
        self._pieces = pieces
        self._chat = f"chat-{person}"
        self._messages: list[dict[str, Any]] = []
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        self._list_is_outdated = asyncio.Event()
        self.person = person
        self.turns = 0
        self.first_token_s: list[float] = []
        """For each turn, the time from its message to the first piece of its answer."""

    async def take_turn(self) -> None:
        """Send the next message, approve its purchase if it makes one, and check the answer."""
        number = self.turns
        began = asyncio.get_running_loop().time()
        text = {"type": "text", "text": question(self.person, number)}
        self._messages.append({"id": f"message-{number}", "role": "user", "parts": [text]})
        answer: dict[str, Any] = {"role": "assistant", "parts": []}
        first_token_at = await self._post(answer)
        self._messages.append(answer)
        (call,) = (part for part in answer["parts"] if part["type"].startswith("tool-"))
        expect("a request for approval", "approval" in call, is_purchase(self.person, number))
        if "approval" in call:
            call |= {"state": "approval-responded", "approval": call["approval"] | {"approved": True}}
            first_token_at = await self._post(answer, messageId=answer["id"])
        expect("the tool's result", call.get("output"), tool_result(self.person, number))
        said = "".join(part.get("text", "") for part in answer["parts"]).removeprefix(APPROVAL_QUESTION)
        expect("the answer", said, "".join(answer_pieces(self.person, number, self._pieces)))
        self.first_token_s.append(first_token_at - began)
        self.turns += 1

    async def _post(self, answer: dict[str, Any], **fields: str) -> float:
        """Send the chat, and add what streams back to the answer. Return the time of its first text."""
        body = {"id": self._chat, "messages": self._messages, "trigger": "submit-message", "timeZone": "UTC", **fields}
        first_text_at = 0.0
        self._is_idle.clear()
        self._list_is_outdated.set()
        async for chunk in read_events(self._request("POST", "/ai-sdk/reply?failover=true&delays=true", body)):
            if chunk["type"] == "text-delta" and not first_text_at:
                first_text_at = asyncio.get_running_loop().time()
            _apply(chunk, answer)
        self._is_idle.set()
        self._list_is_outdated.set()
        return first_text_at

    @asynccontextmanager
    async def watching(self) -> AsyncIterator[None]:
        """During this block, also follow the chat's changes and refresh the list of chats, as a visible tab does."""
        async with asyncio.TaskGroup() as group:
            watchers = [group.create_task(self._follow_changes()), group.create_task(self._refresh_list())]
            yield
            for watcher in watchers:
                watcher.cancel()

    async def _follow_changes(self) -> None:
        heard = ""
        has_news = asyncio.Event()

        async def load_when_idle() -> None:
            loaded = ""
            while True:
                await has_news.wait()
                await self._is_idle.wait()
                has_news.clear()
                if heard != loaded:
                    target = f"/ai-sdk/reply/{self._chat}/messages?delays=true{loaded and '&since='}{loaded}"
                    loaded = (await read_json(self._request, "GET", target))["version"]

        async with asyncio.TaskGroup() as group:
            group.create_task(load_when_idle())
            changes = self._request("GET", f"/chat-reminders/reply/{self._chat}?changes=true", None)
            async for change in read_events(changes):
                heard = change["version"]
                has_news.set()

    async def _refresh_list(self) -> None:
        while True:
            self._list_is_outdated.clear()
            await read_json(self._request, "GET", "/chat/reply")
            with suppress(TimeoutError):
                async with asyncio.timeout(LIST_REFRESH_S):
                    await self._list_is_outdated.wait()


def _apply(chunk: dict[str, Any], answer: dict[str, Any]) -> None:
    """Change the answer as the AI SDK does for this chunk."""
    parts = answer["parts"]
    call = next((part for part in parts if part["type"].startswith("tool-")), None)
    match chunk["type"]:
        case "start":
            answer.setdefault("id", chunk.get("messageId"))
        case "start-step":
            parts.append({"type": "step-start"})
        case "text-start":
            parts.append({"type": "text", "text": "", "state": "done"})
        case "text-delta":
            parts[-1]["text"] += chunk["delta"]
        case "tool-input-available" if call is None:
            parts.append(
                {"type": f"tool-{chunk['toolName']}", "toolCallId": chunk["toolCallId"], "input": chunk["input"]}
            )
        case "tool-approval-request" if call is not None:
            call["approval"] = {"id": chunk["approvalId"]}
        case "tool-output-available" if call is not None:
            call |= {"state": "output-available", "output": chunk["output"]}
        case "error":
            expect("the stream's error", chunk["errorText"], None)
