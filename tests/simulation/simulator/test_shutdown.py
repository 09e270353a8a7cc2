"""A simulation leaves no task on its closed loop, where the collector would end it during a later test."""

import asyncio

from actonce.sim.cluster import simulate


def test_a_task_that_begins_while_another_outlasts_its_cancellation_is_ended():
    tasks = []

    async def outlast():
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(60)

    async def scenario():
        tasks.append(asyncio.create_task(outlast()))
        asyncio.get_running_loop().call_later(5, lambda: tasks.append(asyncio.create_task(outlast())))
        await asyncio.sleep(1)

    simulate(scenario)
    assert [task.cancelled() for task in tasks] == [True, True]
