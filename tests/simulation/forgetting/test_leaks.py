"""What a replica keeps in Python follows what is alive: nothing in it grows with the number of tasks that it ever did.

Every dict, list, set and deque that can be reached from an engine is measured after a batch of work of all sorts, when
all of it is forgotten; and again after three more.
"""

from __future__ import annotations

import asyncio
import gc
from collections import Counter
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.marks import others_soak
from tests.runtime.harness import Lab
from tests.simulation.forgetting.forgetting import FORGET_AFTER_S, RETENTION_S, SOON
from tests.simulation.forgetting.memory_checkers import all_forgotten, sizes, until_all_forgotten

from actonce import Agent, Context, SyncContext
from actonce.core.errors import SinkRefused
from actonce.engine.engine import Engine
from actonce.features.effects import outbox
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld
from actonce.storage.ledger import Ledger
from actonce.tasks import throughput
from actonce_crdt import Document, Json
from actonce_crdt.texts import TextDocument

pytestmark = pytest.mark.slow

BATCH = 12
"""Tasks of each kind."""
ONCE = ("_known", "_logs", "_deleted", "_hashes", "read", "line.told", "notes")
"""These grow with replica starts (see runtime/docs/internals/storage.md), or have a limit of their own."""


class Touchy(FeedSink):
    """Refuses some bodies for good."""

    async def publish(self, body: Json, key: str, fence: int, gate: Any) -> Json:
        if body == "refuse":
            gate()
            raise SinkRefused("no", permanent=True)
        return await super().publish(body, key, fence, gate)


def make_agent(world: SimWorld, feed: Feed) -> Agent:
    agent = new_agent("kevin")
    agent.sink("room", Touchy(feed, world))
    agent.quota("llm", 1_000, 1.0, flight=0.5)

    @agent.task("post")
    async def post(ctx: Context, payload: Json) -> Json:
        async with ctx.quota("llm"):
            await ctx.step("one", lambda: 1)
        ctx.memory["last"] = payload
        await ctx.post("room", payload)
        return payload

    @agent.task("slow", retries=1)
    async def slow(ctx: Context, payload: Json) -> None:
        await anyio.sleep(0.5)
        await ctx.post("room", "slow")

    @agent.task("plain")
    def plain(ctx: SyncContext, payload: Json) -> None:
        ctx.post("room", "from a thread")

    @agent.task("fail", retries=1)
    async def fail(ctx: Context, payload: Json) -> None:
        raise RuntimeError("always")

    return agent


async def batch(cluster: Cluster, first: int) -> None:
    """Work of all sorts, with a death in the middle: of posts as well."""
    names = sorted(cluster.nodes)
    for number in range(first, first + BATCH):
        name = names[number % len(names)]
        cluster.submit(name, "post", "fine", f"p{number}")
        cluster.submit(name, "post", "refuse", f"r{number}")
        cluster.submit(name, "slow", None, f"s{number}")
        cluster.submit(name, "fail", None, f"f{number}")
        cluster.submit(name, "post", "fine", f"after{number}", after=[f"slow/s{number}"])
        cluster.submit(name, "post", "fine", f"later{number}", delay=0.3)
        cluster.submit(name, "post", "fine", f"never{number}", after=[f"post/nobody{number}"])
        await asyncio.sleep(0.03)
        cluster.cancel("a", f"slow/s{number - 3}")
        cluster.cancel("a", f"post/never{number}")
    for number in range(first, first + BATCH):
        cluster.submit(names[-1], "plain", None, f"t{number}")
    await asyncio.sleep(0.01)
    cluster.kill(names[-1])
    await asyncio.sleep(1.0)
    cluster.start(names[-1])
    limit_s = RETENTION_S + 8 * FORGET_AFTER_S
    assert await until_all_forgotten(cluster, limit_s), list(all_forgotten(cluster))
    # A dead letter is never forgotten, but it leaves RAM once the logs have dropped its last entry. That may be later.
    assert await cluster.until(lambda: not any(engine.ledger.tasks.resident for engine in cluster.live()), limit_s)


@pytest.fixture(autouse=True)
def quiet(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> None:
    caplog.set_level("CRITICAL", "actonce.handlers")
    monkeypatch.setattr(outbox, "SWEEP_MIN", 4)
    monkeypatch.setattr(throughput, "INTERVALS", 2)


async def work(batches: int) -> list[dict[str, Counter[str]]]:
    """Sizes of all that each replica keeps, after each batch."""
    cluster = Lab(make_agent, "abc", SOON)
    await cluster.meet()
    found = []
    for number in range(batches):
        await batch(cluster, number * BATCH)
        old = [engine for engine in cluster.live() if engine.me.name != "c"]  # which begins anew in each batch
        found.append({engine.me.name: Counter(dict(sizes(engine))) for engine in old})
    assert not cluster.failures
    return found


def grown(found: list[dict[str, Counter[str]]]) -> dict[str, int]:
    """What has more in it than after the first batch: by more than a batch."""
    return {
        f"{name}: {path}": after[path] - found[0][name][path]
        for name, after in found[-1].items()
        for path in after
        if after[path] - found[0][name][path] > BATCH and not path.rstrip("[]").endswith(ONCE)
    }


@pytest.mark.parametrize("batches", others_soak([2, 4], but=[2]))
def test_nothing_grows_with_the_number_of_tasks_done(batches: int) -> None:
    assert grown(simulate(lambda: work(batches))) == {}


def census() -> Counter[str]:
    """What there is of the largest objects."""
    gc.collect()
    kinds = (Document, TextDocument, Engine)
    return Counter(type(one).__name__ for one in gc.get_objects() if isinstance(one, kinds))


def test_a_mesh_that_is_over_is_freed() -> None:
    """A simulation runs thousands of them in one process, and an agent may be embedded again and again."""
    before = census()
    simulate(lambda: work(1))
    assert census() - before == Counter()


def test_a_planted_leak_is_found(bug_patch: pytest.MonkeyPatch) -> None:
    """A ledger that remembers what it was ever told of."""
    init = Ledger.__init__

    def leaking(self: Ledger, *args: Any, **rest: Any) -> None:
        init(self, *args, **rest)
        self.told = set()
        self.changed.subscribe(self.told.update)

    bug_patch.setattr(Ledger, "__init__", leaking)
    assert any("ledger.told" in path for path in grown(simulate(lambda: work(2))))
