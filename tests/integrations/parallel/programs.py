"""The programs that every loop runs. Each takes a loop's module, and returns an async function that gives the answer.

Such a module has the tool `pay`, the function `pay_in_tool`, and `assistant(name, tool)`. That returns an async
function which runs an agent on a text.
"""

import asyncio
from functools import partial

from tests.integrations.parallel.services import LATE, latency

TWO = ("ann", "bob")
THREE = ("ann", "bob", "cy")
READS = ["delegate", "judge", "notify", "pay", "pay_family"]
"""The tools that are safe to repeat, also those of other tests that use these loops. They act only through effects."""


async def joined(calls):
    return ",".join(await asyncio.gather(*calls))


def delegating(clerk, mood=""):
    """Return a tool that looks a person up, and then runs the clerk."""

    async def delegate(person: str) -> str:
        """Hand a person to the clerk."""
        await latency(person)
        return await clerk(f"{person} {mood}")

    return delegate


def gather(loop):
    clerk = loop.assistant("clerk", loop.pay)
    return lambda: joined(map(clerk, TWO))


def gather_after_lookups(loop):
    delegate = delegating(loop.assistant("clerk", loop.pay))
    return lambda: joined(map(delegate, TWO))


def equal_runs(loop):
    clerk = loop.assistant("clerk", loop.pay)
    return lambda: joined(map(clerk, ("ann", "ann")))


def task_group(loop):
    delegates = {person: delegating(loop.assistant(f"clerk_of_{person}", loop.pay)) for person in TWO}

    async def work():
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(delegate(person)) for person, delegate in delegates.items()]
        return ",".join(task.result() for task in tasks)

    return work


def semaphore(loop):
    clerk = loop.assistant("clerk", loop.pay)

    async def serve(places, person):
        async with places:
            return await clerk(person)

    return lambda: joined(map(partial(serve, asyncio.Semaphore(2)), THREE))


def semaphore_after_lookups(loop):
    clerk = loop.assistant("clerk", loop.pay)

    async def serve(places, person):
        await latency(person)
        async with places:
            return await clerk(person)

    return lambda: joined(map(partial(serve, asyncio.Semaphore(1)), TWO))


def timeout(loop):
    clerk = loop.assistant("clerk", loop.pay)
    return lambda: asyncio.wait_for(asyncio.create_task(clerk("ann")), 300)


def expired_timeout(loop):
    clerk = loop.assistant("clerk", loop.pay)

    async def work():
        try:
            async with asyncio.timeout(1):
                first = await clerk("ann hang")
        except TimeoutError:
            first = LATE
        return f"{first},{await clerk('bob')}"

    return work


def parallel_tools(loop):
    return partial(loop.assistant("clerk", loop.pay), "ann bob")


def gathering_tool(loop):
    async def look_up_and_pay(person):
        await latency(person)
        return await loop.pay_in_tool(person)

    async def pay_family(person: str) -> str:
        """Refund a person's family."""
        return await joined(map(look_up_and_pay, TWO))

    return partial(loop.assistant("clerk", pay_family), "ann")


def sub_agents(loop):
    clerk = loop.assistant("clerk", loop.pay, is_inner=True)
    return partial(loop.assistant("boss", delegating(clerk)), "ann bob")
