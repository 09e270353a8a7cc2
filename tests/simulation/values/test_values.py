"""Values on their way through a mesh: their order, their types, and bad items of sources."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime
from uuid import UUID

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.errors import KeyReused, PayloadInvalid, raise_if_error
from actonce.core.values.payloads import pack_payload
from actonce.facade.status.reporting import status
from actonce_crdt import unpack_value

UNSORTED = {"zoe": 1, "ada": {"y": 1, "x": 2}}
REORDERED = {"ada": {"x": 2, "y": 1}, "zoe": 1}


@dataclass
class Order:
    id: UUID
    at: datetime


ORDER = Order(UUID(int=7), datetime(2026, 1, 1, tzinfo=UTC))


def echo_agent():
    agent = new_agent("pond")
    seen = []

    @agent.task("echo")
    async def echo(ctx, payload):
        seen.append(payload)
        return payload

    return agent, seen


async def submit(lab, payload, key="k", name="a"):
    answers = []
    lab.engine(name).intake.submit("echo", pack_payload("the payload", payload), key, answers.append)
    await lab.sure(lambda: bool(answers))
    return raise_if_error(answers[0])


def failure(lab, task, name="a"):
    done = lab.engine(name).ledger.task(task).done
    return None if done is None or done.ok else unpack_value(done.result)


@pytest.mark.parametrize("size", [1, 40_000])
def test_a_payload_keeps_its_order_and_equals_its_reordering(size):
    async def scenario():
        agent, seen = echo_agent()
        lab = Lab(agent, "ab")
        await lab.form()
        text = "x" * size
        assert (await submit(lab, [UNSORTED, text])).new
        await lab.sure(lambda: bool(seen))
        for again in (REORDERED, {"ada": UNSORTED["ada"], "zoe": 1}):
            assert not (await submit(lab, [again, text], name="b")).new
        with pytest.raises(KeyReused):
            await submit(lab, [{**UNSORTED, "zoe": 2}, text], name="b")
        assert repr(seen) == repr([[UNSORTED, text]])

    run(scenario)


@pytest.mark.parametrize("size", [1, 40_000])
def test_concurrent_writes_that_differ_in_order_are_no_conflict(size):
    async def scenario():
        agent = new_agent("pond")

        @agent.task("write")
        async def write(ctx, value):
            ctx.memory["same"] = [value, "x" * size]
            ctx.memory["other"] = list(value)
            await asyncio.sleep(1)

        @agent.task("read")
        async def read(ctx, _):
            return [len(ctx.memory.conflicts(name)) for name in ("same", "other")]

        lab = Lab(agent, "ab")
        await lab.form()
        await asyncio.gather(lab.outcome("write", UNSORTED, "1"), lab.outcome("write", REORDERED, "2"))
        assert await lab.outcome("read") == (True, [0, 2])

    run(scenario)


def test_children_and_memory_are_typed():
    async def scenario():
        agent = new_agent("pond")

        @agent.task("child")
        async def child(ctx, order: Order) -> list[Order]:
            assert order == ORDER
            ctx.memory["last"] = order
            ctx.memory.list("all").append(order)
            ctx.memory.map("by_id")[order.id] = order
            return [order]

        @agent.task("parent", retries=0)
        async def parent(ctx, _):
            with pytest.raises(PayloadInvalid, match=r"payload\.at: this field is required"):
                await ctx.spawn("child", {"id": ORDER.id}, key="bad")
            assert await ctx.gather(await ctx.spawn("child", ORDER, key=1)) == [[ORDER]]
            assert ctx.memory.get("last", returns=Order) == ORDER
            assert ctx.memory.map("by_id", returns=Order)[str(ORDER.id)] == ORDER
            with pytest.raises(PayloadInvalid):
                ctx.memory.list("all", returns=list[Order]).pop()
            assert ctx.memory.list("all", returns=Order)[-5:] == [ORDER]
            return ctx.memory["last"]

        lab = Lab(agent, "ab")
        await lab.form()
        assert await lab.outcome("parent") == (True, {"id": str(ORDER.id), "at": "2026-01-01T00:00:00+00:00"})

    run(scenario)


def test_a_stored_payload_that_does_not_fit_fails_without_retries():
    async def scenario():
        agent = new_agent("pond")

        @agent.task("order", retries=5)
        async def order(ctx, order: Order):
            raise AssertionError("not reached")

        lab = Lab(agent)
        await lab.form()
        ok, error = await lab.outcome("order", {"id": "7"})
        assert not ok
        assert error.startswith("the payload does not fit its type: payload.id:")
        assert lab.engine("a").ledger.task("order/k").attempts == 0

    run(scenario)


def test_a_schedule_and_a_cursor_are_typed():
    @dataclass
    class Occurrence:
        slot: datetime

    async def scenario():
        agent, _ = echo_agent()
        slots = []
        cursors = []

        @agent.every("2s")
        async def tick(ctx, occurrence: Occurrence):
            slots.append(occurrence.slot)

        @agent.poll("1s", kind="echo")
        async def items(ctx, cursor: datetime | None):
            cursors.append(cursor)
            return [], ORDER.at

        lab = Lab(agent)
        await lab.form()
        await lab.sure(lambda: bool(slots) and len(cursors) > 2)
        assert slots[0].tzinfo == UTC
        assert cursors[:3] == [None, ORDER.at, ORDER.at]
        assert not status(lab.engine("a"))["degraded"]

    run(scenario)


ITEMS = [(1, "first"), (2, {"n": float("nan")}), ("a\nb", "bad key"), (4, "cut \ud83d"), (5, {1}), (6, 10**30)]


@pytest.mark.parametrize("source", ["poll", "listener"])
def test_a_bad_item_goes_to_the_dead_letters_and_its_source_goes_on(source):
    async def scenario():
        agent, seen = echo_agent()

        async def poll(ctx, cursor):
            return ([] if cursor else [*ITEMS, (7, 1, "unheard"), (8, 1, "poll:poll")]), 1

        async def listen(ctx):
            for key, payload in ITEMS:
                await ctx.submit("echo", payload, key=key)
            await asyncio.Event().wait()

        agent.poll("1s", kind="echo")(poll) if source == "poll" else agent.source(listen)
        lab = Lab(agent, "ab")
        engine = await lab.form()
        await lab.sure(lambda: len(seen) == 3)
        await lab.lapse(1)
        assert set(seen) == {"first", "cut \ud83d", 10**30}
        assert "payload.n: nan is not a finite number" in failure(lab, "echo/refused:2", "b")
        assert unpack_value(engine.ledger.task("echo/refused:2").task.payload)["item"] == "{'n': nan}"
        assert sum(task.startswith("echo/refused:") for task in engine.ledger.state.tasks) == (
            5 if source == "poll" else 3
        )
        assert not [text for text in status(engine)["degraded"] if "source" in text]

        engine.commands.retry("echo/refused:2", lambda _: None)
        await lab.sure(lambda: failure(lab, "echo/refused:2") is not None)
        assert await lab.outcome("echo", "corrected", "2") == (True, "corrected")
        assert len(seen) == 4

    run(scenario)


def test_a_listener_may_still_catch_a_bad_item():
    async def scenario():
        agent, seen = echo_agent()

        @agent.source
        async def listen(ctx):
            for key in "12":
                try:
                    await ctx.submit("echo", {1}, key=key)
                except PayloadInvalid:
                    await ctx.submit("echo", "substitute", key=key)
            await asyncio.Event().wait()

        lab = Lab(agent)
        engine = await lab.form()
        await lab.sure(lambda: seen == ["substitute"] * 2)
        assert sorted(engine.ledger.state.tasks) == ["echo/1", "echo/2"]

    run(scenario)
