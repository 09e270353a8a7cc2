"""A handler with many sync steps, which `test_step_threads.py` runs inline and in a worker process."""

import asyncio
import threading

from actonce import Agent

agent = Agent("threads")
running = set()


def work(number):
    """Returns how many run."""
    running.add(number)
    threading.Event().wait(0.1)
    count = len(running)
    running.remove(number)
    return count


@agent.task("crowd", executor="process", retries=0)
@agent.task("crowd-inline", retries=0)
async def crowd(ctx, count):
    return max(await asyncio.gather(*(ctx.step("work", work, number) for number in range(count))))
