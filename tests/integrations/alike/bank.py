"""A bank, and the ways in which a rerun differs from the run before it."""

import asyncio
import itertools

import pytest
from tests.agents import new_agent

from actonce import TaskFailed
from actonce.integrations.effects import effect
from actonce.testing import Harness

PEOPLE = ["ann", "bob", "cy"]
RECEIPTS = [f"paid {person}" for person in PEOPLE]


class Bank:
    def __init__(self):
        self.paid = []
        self._looked_up = []
        self._outages = [ConnectionError("the model is down")]
        self.other_word = map("word{}".format, itertools.count()).__next__
        self.pay = effect(name="pay")(self._pay_async)
        self.pay_sync = effect(name="pay")(self._pay)

    def _pay(self, person: str, note: str = "") -> str:
        self.paid.append(person)
        return f"paid {person}"

    async def _pay_async(self, person: str, note: str = "") -> str:
        return self._pay(person)

    async def look_up(self, person):
        """The first lookups answer in the order of `PEOPLE`, and later ones in reverse."""
        order = PEOPLE[::-1] if person in self._looked_up else PEOPLE
        self._looked_up.append(person)
        await asyncio.sleep(0.1 + 0.3 * order.index(person))

    async def serve_all(self, serve):
        async def look_up_and_serve(person):
            await self.look_up(person)
            return await serve(person)

        return await asyncio.gather(*map(look_up_and_serve, PEOPLE))

    def fail_once(self):
        if self._outages:
            raise self._outages.pop()


def running(work, *, retries=3, **modes):
    """Return a harness whose kind "work" passes its payload to this function."""
    agent = new_agent("shop", **modes)

    @agent.task("work", conversation=lambda _: "desk", retries=retries)
    async def handler(ctx, payload):
        return await work(payload)

    return Harness(agent, timeout=300)


def result_of(work, crash_at=None):
    with running(work) as bot:
        if crash_at:
            bot.crash(at=crash_at)
        return bot.submit("work", "Pay.").result()


def assert_stopped(task, cure):
    with pytest.raises(TaskFailed, match=f"StepsChanged.*{cure}"):
        task.result()
