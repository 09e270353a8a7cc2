"""A handler that posts the same again, after a post that raised or took it too long, means the same effect."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import nullcontext, suppress

import pytest
from tests.agents import new_agent
from tests.runtime.features.effects.room import Room
from tests.runtime.harness import Lab, run

from actonce.core.errors import EffectFailed, SinkRefused
from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce_crdt import Json


class Mute(Room):
    """Does the first effect, and never answers. It can be asked."""

    can_lookup = True

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        receipt = await super().publish(body, key, fence, gate)
        if len(self.sent) == 1:
            self.known = "posted"
            await asyncio.Event().wait()
        return receipt


@pytest.mark.parametrize("key", [None, "mine"])
def test_what_took_the_handler_too_long_is_not_made_twice(key: str | None) -> None:
    async def scenario() -> None:
        room, agent = Mute(), new_agent("kevin")
        agent.sink("room", room)

        @agent.task("post", retries=0, on_doubt="skip")  # any other policy replays the handler
        async def post(ctx: Context, payload: Json) -> Json:
            with suppress(TimeoutError):
                await asyncio.wait_for(ctx.post("room", "hello", key=key), 0.5)
            return [await ctx.post("room", "hello", key=key), await ctx.post("room", "bye")]

        lab = Lab(agent)
        await lab.form()
        assert await lab.outcome("post") == (True, ["posted", "ok"])
        assert [body for _, body, _ in room.sent] == ["hello", "bye"]

    run(scenario)


def test_what_was_refused_keeps_its_place() -> None:
    """Else the next attempt takes what followed it for something else, and makes it again."""

    async def scenario() -> None:
        room, agent = Room(*[SinkRefused("busy")] * LAN.effect_attempts_max), new_agent("kevin")
        agent.sink("room", room)

        @agent.task("post", retries=1)
        async def post(ctx: Context, payload: Json) -> None:
            try:
                await ctx.post("room", "hello")
            except EffectFailed:
                await ctx.post("room", "hello")
            await ctx.post("room", "bye")
            if ctx.attempt == 1:
                raise ValueError("not yet")

        lab = Lab(agent)
        await lab.form()
        assert await lab.outcome("post") == (True, None)
        done = [(key, body) for key, body, _ in room.sent[LAN.effect_attempts_max :]]
        assert done == [("post/k/#1", "hello"), ("post/k/#2", "bye")]

    run(scenario)


@pytest.mark.parametrize("key", [None, "sorry"])
def test_an_apology_is_not_taken_for_the_answer(key: str | None) -> None:
    async def scenario() -> None:
        room, agent = Room(), new_agent("kevin")
        agent.sink("room", room)

        @agent.task("post", retries=1)
        async def post(ctx: Context, payload: Json) -> None:
            if ctx.attempt == 1:
                with nullcontext() if key else ctx.may_differ():  # either lets the retry leave it out
                    await ctx.post("room", "sorry", key=key)
                raise ValueError("not yet")
            await ctx.post("room", "answer")

        lab = Lab(agent)
        await lab.form()
        assert await lab.outcome("post") == (True, None)
        assert [body for _, body, _ in room.sent] == ["sorry", "answer"]

    run(scenario)
