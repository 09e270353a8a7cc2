"""A scripted sink, and replicas that post to it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.errors import ActonceError
from actonce.engine.context import Context
from actonce.features.effects.lookup_controls import MADE_UP_DIGITS
from actonce.model.agent import OnDoubt
from actonce_crdt import Json


def effect_of(key: str) -> str:
    """The id of the effect with this idempotency key."""
    return key.removeprefix("kevin/")


class Room:
    """A sink that answers as it is told, one answer a request; when there are none left, "ok".

    `sent` has each request under the id of its effect. A lookup answers `known` for any key but a made-up one.
    """

    dedupe_window_s = 0.0
    publish_timeout_s = 1.0
    can_lookup = False
    lookup_lag_s = 0.0
    never_pauses = False
    """True makes its posts the replies of a channel."""

    def __init__(self, *answers: Json | Exception, known: Json | None = None) -> None:
        self.answers, self.known = list(answers), known
        self.sent: list[tuple[str, Json, int]] = []
        self.asked: list[float] = []
        self.hold: asyncio.Event | None = None
        self.watch: Callable[[], None] = lambda: None

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        if self.hold is not None:
            await self.hold.wait()
        gate()
        self.watch()
        self.sent.append((effect_of(key), body, fence))
        answer = self.answers.pop(0) if self.answers else "ok"
        if isinstance(answer, Exception):
            raise answer
        return answer

    async def lookup(self, key: str) -> Json | None:
        self.asked.append(asyncio.get_running_loop().time())
        return None if MADE_UP_DIGITS in key else self.known

    async def aclose(self) -> None: ...


def make_lab(room: Room, names: str = "a", *, on_doubt: OnDoubt | None = None, retries: int = 0) -> Lab:
    """`post` posts its payload, once for each part of it; a part [key, body] has a key."""
    agent = new_agent("kevin")
    agent.sink("room", room)

    @agent.task("post", on_doubt=on_doubt, retries=retries)
    async def post(ctx: Context, parts: list[Any]) -> Any:
        receipts = []
        for part in parts:
            key, body = part if isinstance(part, list) else (None, part)
            receipts.append(await ctx.post("room", body, key=key))
        return receipts

    @agent.task("wrong")
    async def wrong(ctx: Context, what: str) -> Any:
        calls: dict[str, tuple[str, Any, str | None]] = {
            "sink": ("garden", 1, None),
            "body": ("room", {1}, None),
            "key": ("room", 1, ""),
        }
        sink, body, key = calls[what]
        raised = "nothing"
        try:
            await ctx.post(sink, body, key=key)
        except ActonceError as error:
            raised = type(error).__name__
        return raised

    @agent.task("both")
    async def both(ctx: Context, keys: list[str | None]) -> Any:
        async def one(key: str | None) -> Any:
            return await ctx.post("room", key, key=key)

        found = await asyncio.gather(*map(one, keys), return_exceptions=True)
        return [type(item).__name__ for item in found]

    return Lab(agent, names)
