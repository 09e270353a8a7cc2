"""New work gives way while a busy replica's heartbeats are slow, and at no other time."""

import math
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import LAN
from actonce.tasks.worker_slots import BUSY_S, STRAINED_CLAIMS, WorkerSlots

TASKS = 60


async def started_in_ticks(patch, *, is_busy, is_behind, ticks):
    """How many tasks of a burst have started after so many ticks."""
    started = []
    agent = new_agent("burst")

    @agent.task("job")
    async def job(ctx, _):
        started.append(ctx.task)

    lab = Lab(agent, "abc", settings=replace(LAN, slots=TASKS))
    await lab.form()
    await lab.seat_voters()
    patch.setattr(WorkerSlots, "_is_behind", lambda self, peer: is_behind)
    for engine in lab.live() if is_busy else ():
        engine.executor.slots._busy_until = math.inf
    await lab.lapse(LAN.tick_s)
    for number in range(TASKS):
        lab.put("job", key=str(number))
    await lab.lapse(ticks * LAN.tick_s)
    return len(started)


def test_a_strained_replica_starts_a_few_tasks_in_each_tick(monkeypatch):
    started = run(lambda: started_in_ticks(monkeypatch, is_busy=True, is_behind=True, ticks=2))
    assert 0 < started <= 3 * 3 * STRAINED_CLAIMS


def test_a_strain_that_lasts_stops_no_task(monkeypatch):
    assert run(lambda: started_in_ticks(monkeypatch, is_busy=True, is_behind=True, ticks=TASKS)) == TASKS


@pytest.mark.parametrize(("is_busy", "is_behind"), [(True, False), (False, True)], ids=["only busy", "a slow peer"])
def test_either_sign_alone_holds_nothing_back(monkeypatch, is_busy, is_behind):
    assert run(lambda: started_in_ticks(monkeypatch, is_busy=is_busy, is_behind=is_behind, ticks=2)) == TASKS


def test_a_late_tick_counts_for_a_second(monkeypatch):
    async def scenario():
        lab = Lab(new_agent("burst"), "abc")
        engine = await lab.form()
        monkeypatch.setattr(WorkerSlots, "_is_behind", lambda self, peer: True)
        await lab.lapse(2 * LAN.tick_s)
        assert not engine.executor.slots.is_strained
        lab.pause("a")
        await lab.lapse(3 * LAN.tick_s)
        lab.resume("a")
        await lab.lapse(LAN.tick_s)
        assert engine.executor.slots.is_strained
        await lab.lapse(BUSY_S + LAN.tick_s)
        assert not engine.executor.slots.is_strained

    run(scenario)
