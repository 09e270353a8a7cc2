"""A mesh moves from direct links to a broker as the manual says, one replica at a time."""

import asyncio

import pytest
from tests.nats_cluster import NatsCluster
from tests.runtime.server.embedded import sees
from tests.runtime.server.secured import WAIT_S, replica

from actonce import WAN
from actonce.lab.processes import free_port

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

NAMES = "abc"


def is_whole(engine):
    membership = engine.membership
    is_linked = len(engine.routes.direct) == len(NAMES) - 1
    return is_linked and len(membership.view.members) == len(NAMES) and engine.world.now() < membership.act_until()


def has_only_the_broker(engine):
    return all(map(engine.world.broker.carries, engine.routes.direct.values()))


async def test_two_rolling_restarts_move_a_mesh_to_the_broker(tmp_path):
    addresses = {name: f"127.0.0.1:{free_port()}" for name in NAMES}
    running = {}
    results = {}

    async def serve(name, join, started, stop):
        is_first = not running and not results
        options = {"listen": addresses[name], "join": [] if is_first else join, "new": is_first, "settings": WAN}
        async with replica(tmp_path, name, **options) as made:
            started.set_result(made)
            await stop.wait()

    async def restart(group, name, *, direct, brokers):
        if name in running:
            _, stop, task = running.pop(name)
            stop.set()
            await task
        join = [*brokers, *(addresses[other] for other in NAMES if direct and other != name)]
        started = asyncio.get_running_loop().create_future()
        stop = asyncio.Event()
        task = group.create_task(serve(name, join, started, stop))
        running[name] = (await started, stop, task)

    async def check_work():
        replicas = [made for made, _, _ in running.values()]
        for made in replicas:
            await sees(made, is_whole)
        for made in replicas:
            number = len(results)
            results[(await made.submit("echo", number)).id] = number
        for made in replicas:
            assert {task: await made.handle(task).result(WAIT_S) for task in results} == results

    with NatsCluster(tmp_path) as server:
        async with asyncio.timeout(5 * WAIT_S), asyncio.TaskGroup() as group:
            for name in NAMES:
                await restart(group, name, direct=True, brokers=[])
            await check_work()
            for direct in (True, False):
                for name in NAMES:
                    await restart(group, name, direct=direct, brokers=[server.url("pond")])
                    await check_work()
            for made, _, _ in running.values():
                await sees(made, has_only_the_broker)
            for _, stop, _ in running.values():
                stop.set()
