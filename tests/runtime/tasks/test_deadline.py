"""What does not count towards the time limit of a handler, and who holds no slot."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.features.effects.attempts import taken_over
from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.guards.paying import FIRST_OF_A
from tests.runtime.harness import Lab, run

from actonce.core.breaker import FAILURES_MAX
from actonce.core.errors import SinkRefused
from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce_crdt import Json, unpack_value

LIMIT_S = 5.0


@pytest.mark.parametrize("gone_s", [0.0, 2 * LAN.contact_window_s])
@pytest.mark.parametrize("what", ["post", "step", "end of a step"])
def test_the_time_limit_stands_still_while_there_is_no_majority(what: str, gone_s: float) -> None:
    """Else a task that only waited for other hosts to be back fails for good, or pays again for what it had.

    Most handlers come to that point within the first second, while the gate is still open.
    """

    async def scenario() -> None:
        agent, go, attempts = new_agent("kevin"), asyncio.Event(), list[int]()
        agent.sink("room", Room())

        @agent.task("pay", retries=0, timeout=LIMIT_S)
        async def pay(ctx: Context, payload: Json) -> Any:
            attempts.append(ctx.attempt)
            if what == "end of a step":
                await ctx.step("paid", go.wait)
                return "ok"
            await go.wait()
            return await ctx.post("room", "x") if what == "post" else await ctx.step("paid", str.lower, "OK")

        lab = Lab(agent, "ab")
        lab.roster = ("a", "b")
        engine = await lab.form()
        await lab.sure(lambda: all(one.electorate.votes for one in lab.live()))
        lab.put("pay", None, FIRST_OF_A)
        await lab.sure(lambda: bool(attempts))
        await lab.lapse(LAN.heartbeat_s)
        lab.kill("b")
        await lab.lapse(gone_s)
        go.set()
        await lab.lapse(2 * LIMIT_S)
        task = f"pay/{FIRST_OF_A}"
        assert task in engine.executor.running
        lab.start("b")
        await lab.sure(lambda: lab.state(task).done is not None)
        done = lab.state(task).done
        assert done is not None
        assert (done.ok, unpack_value(done.result), attempts) == (True, "ok", [1])

    run(scenario)


def test_the_time_limit_stands_still_until_a_sink_can_be_asked_about_a_doubt() -> None:
    async def scenario() -> None:
        room = Room(known="there")
        room.can_lookup = True
        lab = await taken_over(room, "x", receipt=False)
        engine = lab.engine("a")
        engine.agent.tasks["post"] = replace(engine.agent.tasks["post"], timeout_s=LIMIT_S)
        breaker = engine.services.endpoints.to("room", room).endpoints[0].breaker
        for _ in range(FAILURES_MAX):
            breaker.failed(lab.loop.time(), "away", 4 * LIMIT_S)
        lab.put("post", ["x"])
        await lab.lapse(2 * LIMIT_S)
        assert (list(engine.pauses.tasks), engine.executor.free) == (["post/k"], engine.settings.slots)
        assert await lab.outcome("post", ["x"]) == (True, ["there"])

    run(scenario)


def test_who_waits_for_a_sink_again_holds_no_slot_from_the_start() -> None:
    async def scenario() -> None:
        room = Room(*[SinkRefused("busy", retry_after_s=4 * LIMIT_S)] * 2)
        lab = make_lab(room)
        engine = await lab.form()
        lab.put("post", ["x"])
        await lab.sure(lambda: len(room.sent) == 2)
        await lab.lapse(LIMIT_S / 10)
        assert (len(engine.executor.running), engine.executor.free) == (1, engine.settings.slots)

    run(scenario)
