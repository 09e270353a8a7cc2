"""Everything that the chat agent calls, as one server in the demo's own process. It records each call.

    POST /model      the model's answer
    POST /orders     the state of an order
    POST /refunds    pays once for each idempotency key
    /posts           the approval desk, which is a feed

The first three take {"caller": Caller, "request": {...}}.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import json
import time  # noqa: TID251 - the demo runs in real time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import h11

from actonce.lab.demo.chat.models import Model, ModelFailed
from actonce.lab.demo.chat.protocol import Caller
from actonce.lab.demo.feed import Feed, Post

SHOP_DELAY_S = 0.05
"""Before the shop answers: time for the caller to die in."""
ROUTES = (b"/model", b"/orders", b"/refunds")


@dataclass(frozen=True, slots=True)
class Call:
    """A model or tool call, as it arrived."""

    path: str
    caller: Caller
    at: float
    """Unix seconds."""
    said: tuple[str, ...] = ()
    """The user's messages that a model call showed, oldest first."""


@dataclass(frozen=True, slots=True)
class Refund:
    """A payment, and the approval that it cites."""

    turn: str
    approval: str


class Services(Feed):
    """`async with Services(...) as services`. Its `posts` are the requests for approval."""

    def __init__(self, model: Model, *, on_question: Callable[[Post], None], say: Callable[[str], None]) -> None:
        super().__init__(checks_fences=True, on_post=on_question)
        self._model = model
        self._say = say
        self._errors: set[str] = set()
        self.calls: list[Call] = []
        self.refunds: dict[str, Refund] = {}
        """By idempotency key."""

    @property
    def port(self) -> int:
        """Where it listens on loopback."""
        return self._address[1]

    async def _answer(self, request: h11.Request, content: bytes) -> tuple[int, Any]:
        if request.method != b"POST" or request.target not in ROUTES:
            return await super()._answer(request, content)
        path = request.target.decode()
        body = json.loads(content)
        asked = body["request"]
        caller = Caller(**body["caller"])
        said = tuple(message["content"] for message in asked.get("messages", ()) if message["role"] == "user")
        self.calls.append(Call(path=path, caller=caller, at=time.time(), said=said))
        if path == "/model":
            return await self._complete(asked)
        order = asked["order"]
        if path == "/refunds":
            self.refunds.setdefault(asked["key"], Refund(turn=caller.turn, approval=asked["approval"]))
            answer = {"order": order, "refunded": True}
        else:
            answer = {"order": order, "euros": 10 + order % 90, "state": "late" if order % 2 else "delivered"}
        await asyncio.sleep(SHOP_DELAY_S)
        return 200, answer

    async def _complete(self, request: dict[str, Any]) -> tuple[int, Any]:
        try:
            return 200, await self._model.complete(request)
        except ModelFailed as error:
            if str(error) not in self._errors:
                self._errors.add(str(error))
                self._say(str(error))
            return 400 if error.is_permanent else 503, {"error": str(error)}
