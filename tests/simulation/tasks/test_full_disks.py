"""A backlog on disk counts against the free space, and tasks pause before they fill the disks."""

import asyncio
from dataclasses import replace

import pytest
from tests.simulation.waits.waiting import ARCHIVING, DAY_S, Desk, put_to_disk

from actonce import Overloaded
from actonce.core.settings import LAN, MIB
from actonce.engine.census import OVERDUE_S
from actonce.facade.queries import Queries
from actonce.facade.status.reporting import degraded, status
from actonce.sim.cluster import simulate

RESERVE = ARCHIVING.disk_reserve_bytes
PLENTY = 10_000 * MIB


async def set_free(desk, names, free_bytes):
    for name in names:
        desk.nodes[name].disk.free_bytes = free_bytes
    await asyncio.sleep(0.5)


def declare(agent):
    @agent.task("echo")
    async def echo(ctx, text):
        return text


async def backlog_counts_against_the_disk():
    desk = await Desk(declare, names="a", settings=replace(ARCHIVING, disk_reserve_bytes=MIB)).form()
    tasks = [f"echo/{number}" for number in range(20)]
    for number in range(20):
        desk.submit("a", "echo", "x" * 10_000, str(number), delay="1d")
    await put_to_disk(desk, *tasks)
    await desk.restart_all()
    await set_free(desk, "a", MIB + 500_000)
    desk.engine("a").admission.check()
    await set_free(desk, "a", MIB + 300_000)  # the payloads are in the archive, and in rows that a snapshot will zero
    with pytest.raises(Overloaded, match="the disk has"):
        desk.engine("a").admission.check()
    desk.skip_time(DAY_S)
    for task in tasks:
        await desk.outcome(task)
    await desk.sure(lambda: desk.engine("a").ledger.archive.head.open_size == 0)


async def compaction_does_not_prolong_a_pause():
    """A pass copies the due tasks forward. Without a snapshot after it, both copies would count for ever."""
    desk = await Desk(declare, names="a", settings=replace(LAN, disk_reserve_bytes=MIB)).form()
    desk.submit("a", "echo", "", "finished")
    for number in range(100):
        desk.submit("a", "echo", "x" * 10_000, str(number), delay="2s")
    await desk.outcome("echo/finished")
    await set_free(desk, "a", 0)
    await asyncio.sleep(20.0)
    assert desk.engine("a").ledger.tasks.open_count() == 100
    await set_free(desk, "a", 4_400_000)
    await desk.sure(lambda: desk.engine("a").ledger.tasks.open_count() < 100)


async def mesh_pauses_and_continues(guard):
    desk = await Desk(settings=ARCHIVING, guard=guard).form()
    tasks = [f"nap/{number}" for number in range(6)]
    for number in range(6):
        desk.submit("a", "nap", 0, str(number), delay="1d")
    await put_to_disk(desk, *tasks)
    await set_free(desk, "bc", RESERVE // 4)
    desk.skip_time(DAY_S)
    await asyncio.sleep(5.0)
    assert not desk.starts()
    for engine in desk.live():
        assert any("no task starts, because the disk is nearly full on b, c." in one for one in degraded(engine))
    assert "nearly full on b, c" in Queries(desk.engine("a")).explain(tasks[0])["held"]
    await asyncio.sleep(OVERDUE_S)
    assert [(row["cause"], row["count"]) for row in status(desk.engine("a"))["overdue"]] == [("disk", 6)]
    desk.cancel("a", tasks[0])
    assert "cancelled" in await desk.outcome(tasks[0])
    await set_free(desk, "b", PLENTY)
    assert [await desk.outcome(task) for task in tasks[1:]] == ["rested"] * 5
    await desk.check()


async def retry_waits_for_room():
    attempts = []

    def declare_flaky(agent):
        @agent.task("flaky", retries=1)
        async def flaky(ctx, payload):
            attempts.append(ctx.attempt)
            await asyncio.sleep(1.0)
            return 1 / (ctx.attempt - 1)

    desk = await Desk(declare_flaky, names="a", settings=ARCHIVING).form()
    task = desk.put("flaky")
    await desk.sure(lambda: attempts)
    await set_free(desk, "a", MIB)
    await asyncio.sleep(10.0)
    assert attempts == [1]
    await set_free(desk, "a", PLENTY)
    assert await desk.outcome(task) == 1


@pytest.mark.parametrize(
    "scenario", [backlog_counts_against_the_disk, compaction_does_not_prolong_a_pause, retry_waits_for_room]
)
def test_scenario(scenario):
    simulate(scenario)


@pytest.mark.parametrize("guard", ["available", "majority"])
def test_half_of_the_disks_pause_the_mesh(guard):
    simulate(lambda: mesh_pauses_and_continues(guard))
