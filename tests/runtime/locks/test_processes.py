"""Three real replicas, a real feed, a real lock server that is killed with SIGKILL and started again under load."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from tests.runtime.locks.servers import Server, etcd_server, nats_server, running

from actonce.lab.demo.mesh import FeedMesh
from actonce.lab.wire import Unreached

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

WAIT_S = 60.0
NAMES = "abc"

AGENT = """
import asyncio, os
from actonce import Agent, Context, HttpSink
agent = Agent("kevin")
agent.sink("room", HttpSink(os.environ["ACTONCE_DEMO_FEED"] + "/posts", timeout_s=0.5))

@agent.task("pay", guard="fenced")
async def pay(ctx: Context, number: int) -> int:
    await asyncio.sleep(0.02 * (number % 10))
    await ctx.post("room", {"n": number, "part": 1})
    await asyncio.sleep(0.02 * (number % 10))
    await ctx.post("room", {"n": number, "part": 2})
    return ctx.fence
"""


class Payers(FeedMesh):
    """The feed never deduplicates, and the sink does not ask it."""

    def __init__(self, folder: Path, locks: str) -> None:
        (folder / "bot.py").write_text(AGENT)
        target = f"{folder}/bot.py:agent"
        strict = {"PYTHONWARNINGS": "error"}
        super().__init__(folder, len(NAMES), 0, target, strict, ["--lock", locks], feed_delay_ms=0, cuttable=False)

    async def submit(self, numbers: range) -> None:
        """Each to all at once, as a relay does."""
        for number in numbers:
            body = {"kind": "pay", "payload": number, "key": str(number)}
            calls = (replica.wire.ask("POST", "/submit", body, limit_s=WAIT_S) for replica in self.replicas)
            assert {status for status, _ in await asyncio.gather(*calls)} <= {200, 202}

    async def until_status(self, what: str, name: str, condition: Callable[[dict[str, Any]], object]) -> None:
        async def holds() -> object:
            with suppress(Unreached):
                return condition(await self.named(name).get("/status"))

        await self.until(f"{name}: {what}", holds)


@pytest.fixture(params=["nats", "etcd"])
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Server]:
    (tmp_path / "locks").mkdir()
    with running({"nats": nats_server, "etcd": etcd_server}[request.param](tmp_path / "locks")) as server:
        yield server


async def test_the_lock_service_is_killed_under_load(server: Server, tmp_path: Path) -> None:
    """Tasks wait, nothing doubles, `status` says why; a replica is killed meanwhile as well."""
    async with Payers(tmp_path, server.url) as mesh:

        async def has_posted() -> bool:
            return len(await mesh.posts()) >= 10

        await mesh.submit(range(30))
        await mesh.until("posts", has_posted)
        server.stop()
        await mesh.submit(range(30, 45))
        why = f"waiting for the lock service {server.url}: connection refused, for "
        for name in NAMES:
            await mesh.until_status("it says why", name, lambda status: why in " ".join(status["degraded"]))
            await mesh.until_status("its lease runs out", name, lambda status: status["locks"]["lease_s"] is None)
        explained = [await replica.get("/explain/pay/44") for replica in mesh.replicas]
        assert all(facts["waits"].startswith("waiting for the lock service") for facts in explained)
        posted = len(await mesh.posts())
        await mesh.named("b").child.akill()
        await mesh.until_status("b is given up", "a", lambda status: status["view"]["members"] == ["a", "c"])
        mesh.start(mesh.named("b"))
        await mesh.until_whole()
        assert len(await mesh.posts()) == posted, "something left without a lease"
        assert posted < 90
        server.start()
        await mesh.submit(range(45, 60))
        for name in NAMES:
            await mesh.until_status("all is done", name, lambda status: status["tasks"]["done"] == 60)
            await mesh.until_status("no trouble", name, lambda status: status["locks"]["trouble"] is None)
        check_posts(await mesh.posts(), await mesh.named("a").get("/posts?limit=1000"))


def check_posts(posts: list[dict[str, Any]], effects: list[dict[str, Any]]) -> None:
    """Each effect once, in the order of fences; one that is missing stands in the list of doubts."""
    counts = Counter(post["key"] for post in posts)
    assert max(counts.values()) == 1, [key for key, count in counts.items() if count > 1]
    skipped = {f"{row['effect']}" for row in effects if row["state"] == "skipped"}
    missing = {f"kevin/pay/{number}/#{part}" for number in range(60) for part in (1, 2)} - {
        key_of(post) for post in posts
    }
    assert missing <= skipped
    fences: dict[str, int] = {}
    for post in posts:
        task = key_of(post).rpartition("/")[0]
        assert post["fence"] >= fences.get(task, 1)
        fences[task] = post["fence"]


def key_of(post: dict[str, Any]) -> str:
    return str(post["key"]).strip('"').replace("%23", "#")
