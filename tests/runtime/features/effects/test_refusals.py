"""What a sink refused was not done: but that says nothing of what somebody sent since."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.features.effects.room import Room, effect_of
from tests.runtime.harness import Lab, run

from actonce.core.errors import GateClosed, SinkRefused
from actonce_crdt import Json


class Slow(Room):
    """Refuses the first request only when it is asked what became of it, and never answers the second one."""

    can_lookup = True

    def __init__(self) -> None:
        super().__init__()
        self.left, self.looked = asyncio.Event(), asyncio.Event()

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        gate()
        self.sent.append((effect_of(key), body, fence))
        self.left.set()
        if len(self.sent) > 1:
            self.known = "posted"
            await asyncio.Event().wait()
        await self.looked.wait()
        raise SinkRefused("busy")

    async def lookup(self, key: str) -> Json | None:
        self.looked.set()
        return await super().lookup(key)


@pytest.mark.parametrize("on_doubt", ["pause", "skip"])
def test_a_refusal_that_comes_after_its_attempt_says_nothing_of_what_the_next_one_sends(on_doubt: str) -> None:
    async def scenario() -> None:
        room, agent, early = Slow(), new_agent("kevin"), list[asyncio.Task[Any]]()
        agent.sink("room", room)

        @agent.task("post", retries=1, on_doubt=on_doubt)
        async def post(ctx: Any, payload: Any) -> Any:
            if ctx.attempt == 1:
                early.append(asyncio.create_task(ctx.post("room", payload)))  # as a thread does after its time limit
                await room.left.wait()
                raise ValueError("not yet")
            return await ctx.post("room", payload)

        lab = Lab(agent, "abc")
        await lab.form()
        lab.put("post", "x")
        await lab.sure(lambda: len(room.sent) == 2)
        [runner] = [engine.me.name for engine in lab.live() if engine.executor.running]
        lab.kill(runner)
        assert await lab.done()
        assert len(room.sent) == 2

    run(scenario)


@pytest.mark.parametrize(("on_doubt", "error"), [("pause", asyncio.CancelledError), ("skip", GateClosed)])
def test_a_refusal_that_comes_after_the_last_attempt_leaves_nothing_to_ask(on_doubt: str, error: type) -> None:
    """As to a plain function that had reached its time limit. Nobody sends it any more."""

    async def scenario() -> None:
        room, agent, late = Slow(), new_agent("kevin"), list[asyncio.Task[Any]]()
        agent.sink("room", room)

        @agent.task("post", retries=0, on_doubt=on_doubt)
        async def post(ctx: Any, payload: Any) -> Any:
            late.append(asyncio.create_task(ctx.post("room", payload)))
            await room.left.wait()
            raise ValueError("too late")

        lab = Lab(agent)
        await lab.form()
        assert not (await lab.outcome("post", "x"))[0]
        doubts = lab.engine("a").doubts
        assert [doubt.key for doubt in doubts.open()] == ["post/k/#1"]
        room.looked.set()
        await lab.sure(lambda: not list(doubts.open()))
        with pytest.raises(error):
            await late[0]

    run(scenario)
