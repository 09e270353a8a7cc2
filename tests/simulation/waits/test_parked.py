"""Handlers that wait hold no slot, whatever else they wait for at the same time."""

from __future__ import annotations

import asyncio
import dataclasses
from contextlib import suppress

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.harness import Lab, run, turns

from actonce.core.breaker import FAILURES_MAX
from actonce.core.errors import SinkRefused
from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce_crdt import Json

NARROW = dataclasses.replace(LAN, slots=1)
HOUR_S = 3600.0


def test_a_parent_that_waits_for_two_things_at_once_lets_both_run() -> None:
    """With one slot: the first child has ended, and the parent waits for the second one still."""

    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.task("child")
        async def child(ctx: Context, payload: Json) -> Json:
            await anyio.sleep(0.1)
            return payload

        @agent.task("parent")
        async def parent(ctx: Context, payload: Json) -> Json:
            children = [await ctx.spawn("child", number) for number in range(3)]
            found = await asyncio.gather(*(ctx.gather(one) for one in children))
            assert engine.executor.free == 0  # it has the slot again
            return [one for (one,) in found]

        lab = Lab(agent, settings=NARROW)
        engine = await lab.form()
        assert await lab.outcome("parent") == (True, [0, 1, 2])
        assert engine.executor.free == NARROW.slots

    run(scenario)


def test_a_handler_that_takes_long_to_end_leaves_no_slot_behind() -> None:
    """It waited for a child when its task was taken from it, and given back before it had ended."""

    async def scenario() -> None:
        agent, go, attempts = new_agent("kevin"), asyncio.Event(), list[int]()

        @agent.task("child", retries=0)
        async def child(ctx: Context, payload: Json) -> None:
            await go.wait()

        @agent.task("parent")
        async def parent(ctx: Context, payload: Json) -> Json:
            attempts.append(ctx.fence)
            try:
                await ctx.gather(await ctx.spawn("child", None, key="child"))
            finally:
                if len(attempts) == 1:
                    await go.wait()
            return "done"

        lab = Lab(agent)
        engine = await lab.form()
        safe = lab.put("parent")
        await lab.sure(lambda: bool(safe) and len(engine.executor.waits.parked) == 1)
        engine.claims.hand_over("parent/k")
        await lab.sure(lambda: len(attempts) == 2)
        await turns()
        assert engine.executor.free == LAN.slots - 1  # that of the child
        go.set()
        await lab.sure(lambda: not engine.claims.open and engine.executor.idle)
        assert engine.executor.free == LAN.slots

    run(scenario)


def test_a_wait_that_its_handler_gave_up_leaves_nothing_behind() -> None:
    """It holds a slot again, and nobody waits any more for what may never come."""

    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.task("parent")
        async def parent(ctx: Context, what: str) -> None:
            for _ in range(3):
                with suppress(TimeoutError):
                    await asyncio.wait_for(ctx.gather("parent/nobody", "parent/nobody", "parent/else"), 1.0)
            await asyncio.sleep(5.0)

        lab = Lab(agent, "a")
        engine = await lab.form()
        lab.put("parent", "x")
        await lab.sure(lambda: len(engine.inbox._waiting) == 2)
        assert engine.executor.free == LAN.slots
        await lab.lapse(3.5)
        assert not engine.inbox._waiting
        assert engine.executor.free == LAN.slots - 1
        assert engine.executor.running
        lab.cancel("a", "parent/k")
        lab.put("parent", "x", key="cancelled")
        await lab.sure(lambda: bool(engine.inbox._waiting))
        lab.cancel("a", "parent/cancelled")
        await lab.sure(lambda: engine.executor.idle and not engine.inbox._waiting)
        assert engine.executor.free == LAN.slots

    run(scenario)


def test_a_parent_whose_children_have_ended_does_not_wait() -> None:
    """Not for the disk either: it would lose its slot, and if it killed its process, seem to have got on before."""

    async def scenario() -> None:
        agent, took_s = new_agent("kevin"), list[float]()

        @agent.task("child")
        async def child(ctx: Context, payload: Json) -> Json:
            return payload

        @agent.task("parent")
        async def parent(ctx: Context, payload: Json) -> Json:
            began = anyio.current_time()
            found = await ctx.gather("child/k")
            took_s.append(anyio.current_time() - began)
            return found

        lab = Lab(agent)
        await lab.form()
        assert await lab.outcome("child", 7) == (True, 7)
        lab.nodes["a"].disk.sync_s = (0.5, 0.5)
        assert await lab.outcome("parent") == (True, [7])
        assert took_s[0] < 0.1
        assert lab.state("parent/k").passed is None

    run(scenario)


def test_another_attempt_begins_in_the_slot_of_a_handler_that_began_to_wait() -> None:
    """Also where nothing else ends."""

    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.task("stumbles", retries=1)
        async def stumbles(ctx: Context, payload: Json) -> None:
            if ctx.attempt == 1:
                raise ValueError("not yet")

        @agent.task("parent")
        async def parent(ctx: Context, payload: Json) -> None:
            await anyio.sleep(5.0)
            await ctx.gather("parent/nobody")

        lab = Lab(agent, settings=dataclasses.replace(NARROW, retry_wait_s=2.0))
        await lab.form()
        lab.put("stumbles")
        await lab.sure(lambda: lab.state("stumbles/k").tries is not None)
        lab.put("parent")
        await lab.sure(lambda: lab.state("stumbles/k").done is not None)
        assert lab.state("parent/k").done is None

    run(scenario)


def test_who_leaves_does_not_wait_for_handlers_that_only_wait() -> None:
    """For a child that is due tomorrow, each restart would take all the time that there is for handlers to end."""

    async def scenario() -> None:
        agent, begun = new_agent("kevin"), list[int]()

        @agent.task("child")
        async def child(ctx: Context, payload: Json) -> None: ...

        @agent.task("parent")
        async def parent(ctx: Context, payload: Json) -> None:
            begun.append(ctx.fence)
            await ctx.gather(await ctx.spawn("child", None, delay="1d"))

        lab = Lab(agent, "ab")
        await lab.form()
        lab.put("parent")
        await lab.sure(lambda: any(engine.executor.waits.parked for engine in lab.live()))
        [leaver] = [engine.me.name for engine in lab.live() if engine.executor.running]
        asked = lab.loop.time()
        await lab.leave(leaver)
        assert lab.loop.time() - asked < LAN.drain_s / 2
        await lab.sure(lambda: len(begun) > 1)

    run(scenario)


def test_who_leaves_waits_for_what_a_handler_does_beside_its_wait() -> None:
    """A paid call, say: the next replica would make it again."""

    async def scenario() -> None:
        agent, begun, calls = new_agent("kevin"), list[int](), list[str]()

        async def ask_model() -> str:
            calls.append("asked")
            await anyio.sleep(10.0)
            return "an answer"

        @agent.task("parent")
        async def parent(ctx: Context, payload: Json) -> None:
            begun.append(ctx.fence)
            await asyncio.gather(ctx.gather("parent/nobody"), ctx.step("model", ask_model))

        lab = Lab(agent, "ab")
        await lab.form()
        lab.put("parent")
        await lab.sure(lambda: bool(calls) and any(engine.executor.waits.parked for engine in lab.live()))
        [leaver] = [engine.me.name for engine in lab.live() if engine.executor.running]
        asked = lab.loop.time()
        await lab.leave(leaver)
        assert lab.loop.time() - asked < LAN.drain_s
        await lab.sure(lambda: len(begun) > 1)
        await lab.lapse(3.0)
        assert calls == ["asked"]

    run(scenario)


@pytest.mark.parametrize("rests", [True, False])
def test_who_leaves_does_not_wait_for_a_sink_that_asked_for_an_hour(rests: bool) -> None:
    """Nor for one that is left alone for so long, as it refused others."""

    async def scenario() -> None:
        lab = make_lab(Room(SinkRefused("429", HOUR_S)), "ab")
        await lab.form()
        for engine in lab.live() if rests else []:
            breaker = engine.services.endpoints.to("room", engine.agent.sinks["room"]).endpoints[0].breaker
            for _ in range(FAILURES_MAX):
                breaker.failed(lab.loop.time(), "429", HOUR_S)
        lab.put("post", ["x"])
        await lab.sure(lambda: any(engine.executor.waits.long_waits for engine in lab.live()))
        [leaver] = [engine.me.name for engine in lab.live() if engine.executor.running]
        asked = lab.loop.time()
        await lab.leave(leaver)
        assert lab.loop.time() - asked < LAN.drain_s / 2
        [other] = lab.live()
        await lab.sure(lambda: bool(other.executor.running) or not other.claims.open)

    run(scenario)


def test_who_leaves_waits_for_a_sink_that_will_be_back_in_time() -> None:
    async def scenario() -> None:
        lab = make_lab(Room(SinkRefused("429", LAN.drain_s / 2)), "ab")
        await lab.form()
        lab.put("post", ["x"])
        await lab.sure(lambda: any(engine.executor.waits.long_waits for engine in lab.live()))
        [leaver] = [engine for engine in lab.live() if engine.executor.running]
        await lab.leave(leaver.me.name)
        [other] = lab.live()
        await lab.sure(lambda: other.ledger.task("post/k").done is not None)
        done = other.ledger.task("post/k").done
        assert done is not None
        assert done.author == leaver.me.name

    run(scenario)
