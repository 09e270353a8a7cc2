"""Attributes, calls and `ctx.first` on several replicas, with tasks that have left RAM."""

import asyncio

from tests.runtime.harness import run
from tests.simulation.waits.waiting import ARCHIVING, Desk, compact, put_to_disk

from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.selection import Selection
from actonce.facade.status.steps import finish
from actonce_crdt import Attributes, pack_value, unpack_value


def declare(agent):
    @agent.task("cart", guard="majority")
    async def cart(ctx, _):
        total = 0
        while True:
            ctx.set_attributes(stage="open", total=total)
            name, call = await ctx.first(add=ctx.next_call("add"), close=ctx.wait_for("close"))
            if name == "close":
                ctx.set_attributes(stage="closed")
                return total
            total += call.value
            await call.answer(total)

    @agent.task("batch", guard="majority")
    async def batch(ctx, _):
        return await ctx.first(done=ctx.gather(await ctx.spawn("cart", None, key="child")), late=ctx.sleep("1d"))


async def call(lab, task, value, *, at):
    commands = Commands(lab.engine(at))
    accepted, replies = [], []
    commands.call(accepted.append, task=task, name="add", value=pack_value(value), key=str(value))
    await lab.sure(lambda: accepted)
    commands.await_reply(replies.append, task=task, name="add", key=str(value))
    await lab.sure(lambda: replies)
    return unpack_value(replies[0].stored)


def found(engine, **where):
    return [row["task"] for row in finish(Queries(engine).tasks(Selection(limit=9, where=where))).rows]


async def new_mesh():
    return await Desk(declare, settings=ARCHIVING, guard="majority").form()


def test_a_dormant_task_is_found_by_its_attributes_and_woken_by_a_call():
    async def scenario():
        lab = await new_mesh()
        task = lab.put("cart")
        for value, total, at in ((3, 3, "b"), (4, 7, "c")):
            await lab.asleep(task)
            await put_to_disk(lab, task)
            await lab.restart_all()
            assert [found(engine, stage="open", total=str(total - value)) for engine in lab.live()] == [[task]] * 3
            assert await call(lab, task, value, at=at) == total
        await lab.send(task, None, name="close")
        assert await lab.outcome(task) == 7
        await asyncio.sleep(1.5)
        await compact(lab)
        for engine in lab.live():
            assert (found(engine, stage="open"), found(engine, stage="closed")) == ([], [task])
            history = engine.ledger.view_of(task).history(task)
            assert sum(isinstance(entry, Attributes) for entry in history) == 1

    run(scenario)


def test_the_index_finds_a_number_with_and_without_its_fraction():
    async def scenario():
        lab = await new_mesh()
        task = lab.put("cart")
        await call(lab, task, 40.0, at="b")
        await lab.asleep(task)
        await put_to_disk(lab, task)
        engine = lab.engine("a")
        for total in ("40", "40.0"):
            assert found(engine, total=total) == found(engine, total=total, stage="open") == [task]
        assert found(engine, total="40.0", stage="1.0") == found(engine, total="40.5") == []

    run(scenario)


def test_the_end_of_a_child_wakes_its_unloaded_parent_after_all_have_restarted():
    async def scenario():
        lab = await new_mesh()
        task = lab.put("batch")
        child = "cart/batch/k>child"
        await lab.asleep(task, child)
        await put_to_disk(lab, child)
        await lab.restart_all()
        assert await call(lab, child, 5, at="b") == 5
        lab.kill("a")
        await lab.send(child, None, name="close", at="c")
        assert await lab.outcome(task) == ["done", [5]]

    run(scenario)
