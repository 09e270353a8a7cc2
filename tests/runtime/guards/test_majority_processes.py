"""Three real replicas, cut 2|1 under load: the minority posts nothing and says so; after it, all is done once."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from actonce.lab.demo.mesh import FeedMesh
from actonce.lab.mesh import Replica

pytestmark = pytest.mark.slow

AGENT = Path(__file__).with_name("pay_agent.py")
WAITS_S = 3.0
"""How long the minority is watched."""
LIMIT_S = 60.0


async def pay(replica: Replica, number: int, statuses: tuple[int, ...] = (200, 202)) -> None:
    """Submit one order; it is not waited for."""
    body = {"kind": "pay", "key": f"m{number}", "payload": {"number": number}}
    with closing(replica.new_wire()) as wire:
        status, answer = await wire.ask("POST", "/submit", body, limit_s=LIMIT_S)
    assert status in statuses, answer


async def voters(replica: Replica) -> int:
    return len((await replica.get("/roster"))["voters"])


async def scenario(folder: Path) -> None:
    async with FeedMesh(folder, 3, 0, f"{AGENT}:agent", options=["--roster=a,b,c"]) as mesh:
        a, _, c = mesh.replicas

        async def complete() -> bool:
            return all([await voters(replica) == 3 for replica in mesh.replicas])

        await mesh.until("three voters", complete)
        for number in range(10):
            await pay(mesh.replicas[number % 3], number)

        async def all_posted(count: int) -> bool:
            return len({post["key"] for post in await mesh.posts()}) >= count

        async def all_known() -> bool:
            return not await c.get("/tasks?state=queued") and not await c.get("/tasks?state=running")

        await mesh.until("10 posts", lambda: all_posted(10))
        await mesh.until("c to finish", all_known)
        mesh.network.cut()
        # c stores these before it notices the cut, and then cannot acknowledge them.
        minority = [asyncio.ensure_future(pay(c, number, (503,))) for number in range(20, 30)]

        async def says_so() -> str | None:
            facts = (await c.get("/status"))["degraded"]
            return next((fact for fact in facts if fact.startswith("minority side (1 of 3 voters reachable)")), None)

        await mesh.until("c to report its minority", says_so)
        assert "minority side" in str(await c.get("/healthz"))
        for number in range(10, 20):
            await pay(a, number)
        await mesh.until("20 posts", lambda: all_posted(20))  # the majority carries on

        await asyncio.gather(*minority)
        await pay(c, 30, (503,))  # this one is not stored
        status, answer = await c.wire.ask("GET", f"/result/pay%2Fm20?wait={WAITS_S}", limit_s=LIMIT_S)
        assert status == 503, answer
        posted = {post["body"]["number"] for post in await mesh.posts()}
        assert posted == set(range(20)), "the minority posted"
        assert "for a majority" in str((await c.get("/status"))["degraded"])
        rows = [row for row in await c.get("/tasks") if row["ended"] is None]
        assert {row["task"] for row in rows} == {f"pay/m{number}" for number in range(20, 30)}
        assert all("minority side" in row["waits"] for row in rows)
        mesh.network.heal()
        await mesh.until("30 posts", lambda: all_posted(30))
        counts = Counter(post["key"] for post in await mesh.posts())
        assert len(counts) == 30
        assert max(counts.values()) == 1, counts
        story = await c.get("/explain/pay%2Fm20")
        assert [line for line in story["guard"] if line.startswith("vote")], story


def test_a_partition_of_two_and_one(tmp_path: Path) -> None:
    asyncio.run(scenario(tmp_path))
