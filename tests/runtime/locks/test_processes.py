"""A pair of real replicas, a real feed, and a real tie-breaker that is killed and started again under load."""

import json
from collections import Counter
from contextlib import suppress

import pytest
from tests.runtime.locks.postgres_servers import Postgres
from tests.runtime.locks.servers import etcd_server, nats_server, running

from actonce.lab.demo.mesh import FeedMesh
from actonce.lab.wire import Unreached

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

WAIT_S = 60.0
PASSWORD = "ses@me"

AGENT = """
import asyncio, os
from actonce import Agent, Context, HttpSink

feed = os.environ["ACTONCE_DEMO_FEED"]
agent = Agent("kevin")
agent.sink("room", HttpSink(feed + "/posts", lookup_url=feed + "/posts?key={key}", lookup_lag_s=0, timeout_s=2))

@agent.task("pay", guard="fenced")
async def pay(ctx: Context, number: int) -> None:
    await ctx.post("room", {"number": number, "part": 1})
    await asyncio.sleep(0.1 * (number % 10))
    await ctx.post("room", {"number": number, "part": 2})
"""


class Payers(FeedMesh):
    """The feed never deduplicates."""

    def __init__(self, folder, url):
        (folder / "bot.py").write_text(AGENT)
        target = f"{folder}/bot.py:agent"
        options = ["--lock", url, "--log-level=debug"]
        super().__init__(folder, 2, 0, target, {"PYTHONWARNINGS": "error"}, options, feed_delay_ms=0, cuttable=False)

    async def submit(self, name, numbers):
        for number in numbers:
            body = {"kind": "pay", "payload": number, "key": str(number)}
            status, answer = await self.named(name).wire.ask("POST", "/submit", body, limit_s=WAIT_S)
            assert status in (200, 202), answer

    async def until_status(self, what, names, condition):
        async def holds():
            with suppress(Unreached):
                return all([condition(await self.named(name).get("/status")) for name in names])

        await self.until(what, holds, interval_s=0.1)


@pytest.fixture(params=["postgres", "nats", "etcd"])
def server(request, tmp_path):
    (tmp_path / "locks").mkdir()
    make = {"postgres": Postgres, "nats": nats_server, "etcd": etcd_server}[request.param]
    with running(make(tmp_path / "locks")) as server:
        yield server


async def test_a_pair_needs_its_tie_breaker_only_when_a_replica_fails(server, tmp_path):
    url = server.url.replace("postgres@", "").replace("://", f"://postgres:{PASSWORD}@")  # no server asks for it
    async with Payers(tmp_path, url) as mesh:
        await mesh.until_status("the pair", "ab", lambda status: status["locks"]["is_armed"])
        await mesh.submit("a", range(10))
        server.stop()
        await mesh.submit("b", range(10, 20))
        await mesh.until_status("work without the store", "ab", lambda status: status["tasks"]["done"] == 20)

        await mesh.submit("a", range(20, 30))
        await mesh.named("b").child.akill()
        warning = f"the tie-breaker {server.url.replace('postgres@', '')} cannot be used: connection refused"
        await mesh.until_status("the warning", "a", lambda status: warning in " ".join(status["degraded"]))
        await mesh.until_status("b to be given up", "a", lambda status: status["view"]["members"] == ["a"])
        await mesh.until_status("the pair to be unarmed", "a", lambda status: not status["locks"]["is_armed"])
        status_in_trouble = await mesh.named("a").get("/status")
        assert not status_in_trouble["roster"]["can_decide"], "a went on alone without the tie-breaker"

        server.start()
        await mesh.until_status("a to go on alone", "a", lambda status: status["tasks"]["done"] == 30)
        mesh.start(mesh.named("b"))
        await mesh.until_status("the pair again", "ab", lambda status: status["locks"]["is_armed"])
        posts = await mesh.posts()

    counts = Counter((post["body"]["number"], post["body"]["part"]) for post in posts)
    assert counts == {(number, part): 1 for number in range(30) for part in (1, 2)}
    logs = [replica.child.log.read_text() for replica in mesh.replicas]
    assert PASSWORD not in json.dumps([status_in_trouble, logs])
