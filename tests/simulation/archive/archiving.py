"""A simulated mesh that archives eagerly, for the tests of the archive."""

import asyncio
from collections import Counter
from dataclasses import replace

from tests.agents import new_agent
from tests.runtime.harness import Lab, broken

from actonce.core.settings import EAGER_ARCHIVE
from actonce.core.values.payloads import pack_payload
from actonce.sim.feed import FeedSink
from actonce.storage.archive_rows import task_key

EXPIRING = replace(EAGER_ARCHIVE, retention_s=1.0, forget_after_s=2.0)


class Archiving(Lab):
    """Tasks of kind `reply` make one step and one post. Those of kind `flaky` then fail while `broken` is set."""

    def __init__(self, names="abc", settings=EAGER_ARCHIVE, seed=1, *, guard=None):
        super().__init__(self._agent, names, settings, seed)
        self.guard = guard
        self.runs = Counter()
        self.steps = Counter()
        self.broken = True

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.guard)
        agent.sink("room", FeedSink(feed, world))

        async def think(task):
            self.steps[task] += 1
            return f"thought {self.steps[task]}"

        async def filler():
            return "x" * 16_000

        @agent.task("reply")
        async def reply(ctx, payload):
            await world.alive()
            self.runs[ctx.task] += 1
            thought = await ctx.step("think", think, ctx.task)
            await ctx.post("room", {"thought": thought})
            return payload

        @agent.task("long")
        async def long(ctx, steps):
            for number in range(steps):
                await ctx.step(f"step {number}", filler)

        @agent.task("flaky", retries=0)
        async def flaky(ctx, payload):
            await reply(ctx, payload)
            if self.broken:
                raise RuntimeError("broken")

        return agent

    async def happens(self, condition, what):
        assert await self.until(condition, self.wait_s), f"never happened: {what}; {self.failures}"

    def add(self, name, **node):
        """Start a replica that was not there before, with an empty disk."""
        like = next(iter(self.nodes.values()))
        disk = type(like.disk)(self._rng(f"disk/{name}"))
        self.nodes[name] = type(like)(name, disk, **node)
        return self.start(name)

    def put(self, name, key, payload=None, kind="reply"):
        """Submit. The returned list gets the answer."""
        answers = []
        self.engine(name).inbox.submit(kind, pack_payload("the payload", payload), key, answers.append)
        return answers

    async def work(self, name, keys, payload=None, kind="reply"):
        """Submit these tasks and wait for their outcomes."""
        for key in keys:
            self.submit(name, kind, payload, key)
        ledger = self.engine(name).ledger
        await self.happens(lambda: all(ledger.task(f"{kind}/{key}").done for key in keys), "the outcomes")

    async def archive(self, name, keys, payload=None, kind="reply"):
        """The same, and wait until the replica holds them only in its archive."""
        await self.work(name, keys, payload, kind)
        ledger = self.engine(name).ledger
        for batch in range(100):
            await asyncio.sleep(0.3)
            if not any(ledger.state.knows(f"{kind}/{key}") for key in keys):
                return
            # A log is compacted only when it grows.
            await self.work(name, [f"filler-{name}-{self.loop.time():.2f}-{batch}-{n}" for n in range(8)])
        raise AssertionError("the tasks stayed in the document")

    def has_row(self, name, task):
        return self.engine(name).ledger.archive.get(task_key(task)) is not None

    def acts(self, name):
        engine = self.engine(name)
        return engine.membership.act_until() > engine.world.now()

    def is_copying(self, name):
        return self.engine(name).archive_sync.progress is not None

    async def settle(self):
        """Wait until all is done and equal, then apply every checker."""
        await self.happens(
            lambda: self.converged() and not any(one.ledger.tasks.open_count() for one in self.live()), "convergence"
        )
        violations = broken(self)
        assert not violations, violations


def keys(count, prefix="k"):
    return [f"{prefix}{number}" for number in range(count)]
