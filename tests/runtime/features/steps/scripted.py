"""Runs one task on a simulated replica whose handler can kill it."""

import asyncio
from collections import Counter

from tests.agents import new_agent
from tests.runtime.harness import Lab, Later, run

from actonce.sim.feed import FeedSink
from actonce_crdt import unpack_value

TASK = "job/k"


class Sealed(ValueError):
    """Cannot be rebuilt: its message needs an object, and it allows no subclass."""

    def __init__(self):
        self.client = object()

    def __init_subclass__(cls):
        raise TypeError("Sealed is final")

    def __str__(self):
        return f"the {type(self.client).__name__} failed"


class Script:
    """`await script.crash()` in the handler kills and restarts the replica, the first `times` that it is reached."""

    def __init__(self):
        self.agent = new_agent("kevin")
        self.calls = Counter()
        self.crashes = 0
        self.lab = None
        self.acknowledgements = []

    def task(self, **options):
        return self.agent.task("job", **options)

    def count(self, name):
        """Count a call, and return its number."""
        self.calls[name] += 1
        return self.calls[name]

    async def crash(self, times=1):
        if self.crashes < times:
            self.crashes += 1
            if not self.acknowledgements:  # a handler may start before its task is on disk
                await self.lab.sure(lambda: bool(self.acknowledgements))
            self.lab.kill("a")
            self.lab.loop.call_soon(self.lab.start, "a")
            await asyncio.Event().wait()

    async def outcome(self):
        """Wait for the task's outcome: whether it succeeded, and its result or error."""

        def done():
            return self.lab.engine("a").ledger.task(TASK).done

        assert await self.lab.until(lambda: done() is not None, 600)
        assert self.lab.failures == []
        return done().ok, unpack_value(done().result)

    async def retry(self):
        """`actonce dead retry`."""
        self.lab.engine("a").commands.retry(TASK, lambda answer: None)
        return await self.outcome()

    def run(self, then=None):
        """The outcome of the task, or of `await then()` once the task is submitted."""

        async def scenario():
            self.lab = Lab(self.agent)
            self.agent.sink("room", FeedSink(self.lab.feed, Later(self.lab)))
            await self.lab.form()
            self.acknowledgements = self.lab.put("job")
            return await (then or self.outcome)()

        return run(scenario)
