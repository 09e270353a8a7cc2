"""Deadlines in a mesh: of dormant tasks, after a downtime, under a pause and without a free worker slot."""

import asyncio

from tests.simulation.waits.waiting import ARCHIVING, DAY_S, Desk, are_dormant, put_to_disk

from actonce.model.failures import has_missed_deadline
from actonce.sim.cluster import simulate
from actonce.tasks.control_state import Target


def declare(agent):
    @agent.task("incident", deadline="1d")
    async def incident(ctx, _):
        await ctx.wait_for("ack")
        await ctx.post("room", "acknowledged")

    @agent.task("brief", deadline=3)
    async def brief(ctx, _):
        await ctx.post("room", "begun")
        await asyncio.sleep(60)


async def have_missed(desk, *tasks):
    for task in tasks:
        await desk.outcome(task)
    return all(has_missed_deadline(desk.live()[0].ledger.task(task).done) for task in tasks)


def test_dormant_tasks_are_loaded_only_for_their_deadline():
    async def scenario():
        desk = await Desk(declare, settings=ARCHIVING, guard="majority").form()
        other = desk.put("nap", "9d")
        early = [desk.put("incident", key=f"early{number}") for number in range(3)]
        await put_to_disk(desk, other, *early)
        desk.skip_time(DAY_S / 2)
        late = desk.put("incident", key="late")
        await put_to_disk(desk, late)
        await desk.restart_all()
        assert are_dormant(desk, *early, late)
        desk.kill("a")
        desk.skip_time(DAY_S / 2)
        assert await have_missed(desk, *early)
        assert are_dormant(desk, other, late)
        desk.skip_time(DAY_S / 2)
        assert await have_missed(desk, late)

    simulate(scenario)


def test_an_overdue_task_does_not_act_after_a_downtime():
    async def scenario():
        desk = await Desk(declare, names="a").form()
        desk.engine("a").claims.enabled = False
        task = desk.put("brief")
        await asyncio.sleep(0.5)
        desk.kill("a")
        await asyncio.sleep(5)
        desk.start("a").task_deadlines.tick = lambda: None  # as with many others before it
        assert await have_missed(desk, task)
        assert desk.bodies() == []

    simulate(scenario)


def test_a_task_of_a_paused_kind_ends():
    async def scenario():
        desk = await Desk(declare, guard="majority").form()
        desk.engine("a").control.issue(Target(kind="brief"), "pause", "", lambda ordered: None)
        await asyncio.sleep(0.5)
        assert await have_missed(desk, desk.put("brief"))
        assert desk.bodies() == []

    simulate(scenario)


def test_a_task_ends_while_the_worker_slots_are_busy():
    def with_long_tasks(agent):
        declare(agent)

        @agent.task("long")
        async def long(ctx, _):
            await asyncio.sleep(500)

    async def scenario():
        desk = await Desk(with_long_tasks, names="a", guard="majority").form()
        for number in range(desk.engine("a").executor.free + 3):
            desk.put("long", key=f"k{number}")
        assert await have_missed(desk, desk.put("brief"))
        assert desk.bodies() == []

    simulate(scenario)
