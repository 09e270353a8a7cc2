"""An agent whose steps, posts and waits take known times."""

import anyio
from tests.agents import new_agent

from actonce import SinkUnknown


class Room:
    """A sink that takes 2 s, and first raises the errors that it is given."""

    can_lookup = False
    dedupe_window_s = 0.0
    publish_timeout_s = 3.0

    def __init__(self, *errors):
        self.errors = list(errors)

    async def publish(self, body, key, fence, gate):
        gate()
        if self.errors:
            raise self.errors.pop(0)
        await anyio.sleep(2)
        return "receipt"

    async def lookup(self, key):
        raise SinkUnknown("it cannot be asked")

    async def aclose(self):
        pass


def make_agent(*errors, on_doubt="skip"):
    agent = new_agent("kevin")
    agent.sink("room", Room(*errors))

    @agent.task("reply", retries=1, on_doubt=on_doubt)
    async def reply(ctx, fails):
        await ctx.step("think", anyio.sleep, 4)
        await ctx.post("room", "hello")
        if ctx.attempt <= (fails or 0):
            raise ValueError("no")

    @agent.task("nap")
    async def nap(ctx, seconds):
        await ctx.sleep(seconds)

    @agent.task("work")
    async def work(ctx, seconds):
        await anyio.sleep(seconds)

    return agent
