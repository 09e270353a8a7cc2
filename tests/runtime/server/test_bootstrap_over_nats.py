"""`bootstrap_expect` through a real broker, which gives the replicas no seed list."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from tests.agents import new_agent
from tests.runtime.locks.servers import nats_server, running

from actonce import Replica

WAIT_S = 120


@pytest.fixture
def broker(tmp_path):
    with running(nats_server(tmp_path)) as server:
        yield f"nats://127.0.0.1:{server.port}/mesh"


@pytest.mark.slow
@pytest.mark.anyio
async def test_four_replicas_found_one_mesh_of_three_voters(broker, tmp_path):
    agent = new_agent("kevin")

    @agent.task("pay")
    async def pay(ctx, amount):
        return amount

    options = {"listen": "127.0.0.1:0", "join": [broker], "bootstrap_expect": 3}
    replicas = [Replica(agent, name=name, data=tmp_path / name, **options) for name in "dcba"]
    async with AsyncExitStack() as stack, asyncio.timeout(WAIT_S):
        for replica in replicas:
            await stack.enter_async_context(replica)
        for replica in replicas:
            await replica.settled()
        assert await (await replicas[0].submit("pay", 5)).result() == 5
        founders = [await replica.inspect(lambda engine: engine.bootstrap.founders) for replica in replicas]
        assert sorted(map(len, founders)) == [0, 0, 0, 3]
