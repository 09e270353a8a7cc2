"""The failover times that the README promises, by what a sink declares."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import CallableSink
from actonce.sim.cluster import Cluster, simulate

TAKEOVER_S = 2


async def finds_it(key):
    return "receipt" if key == "shop/pay/order/#1" else None


async def finds_nothing(key):
    return None


async def lose_sender(declaration):
    """Let a replica vanish in mid-post. Returns the number of requests, and the virtual time until the task ends."""
    senders = []

    def make_agent(world, feed):
        async def publish(body, key):
            senders.append(world.name)
            await asyncio.sleep(0.2)
            await world.alive()
            return "receipt"

        agent = new_agent("shop")
        agent.sink("bank", CallableSink(publish, publish_timeout_s=5, **declaration))

        @agent.task("pay")
        async def pay(ctx, euros):
            await ctx.post("bank", euros)
            ended_at.append(cluster.loop.time())

        return agent

    ended_at = []
    cluster = Cluster(1, "abc", make_agent, roster=tuple("abc"))
    cluster.one_host = False
    for name in cluster.nodes:
        cluster.start(name, new=name == "a")
    await asyncio.sleep(5)
    cluster.submit("a", "pay", 40, "order")
    assert await cluster.until(lambda: senders, 10)
    cluster.network.cut({senders[0]}, set("abc") - {senders[0]})
    cluster.kill(senders[0])
    lost_at = cluster.loop.time()
    await cluster.until(lambda: ended_at, 30)
    return len(senders), ended_at[0] - lost_at if ended_at else None


@pytest.mark.parametrize(
    ("declaration", "requests", "took_s"),
    [
        ({"dedupe_window_s": "1d", "dedupe_concurrent": True}, 2, TAKEOVER_S),
        ({"lookup": finds_it}, 1, TAKEOVER_S),
        ({"lookup": finds_nothing, "lookup_lag_s": 0}, 2, TAKEOVER_S + 5),
        ({"lookup": finds_nothing}, 1, None),
        ({"lookup": finds_nothing, "dedupe_window_s": "1d"}, 2, TAKEOVER_S + 5),
        ({"dedupe_window_s": "1d"}, 2, TAKEOVER_S + 5),
        ({}, 1, None),
    ],
)
def test_failover_with_an_action_under_way(declaration, requests, took_s):
    assert simulate(lambda: lose_sender(declaration)) == (requests, pytest.approx(took_s, abs=0.5))
