"""Calls from an event loop that a sync handler has started for itself."""

import asyncio

import anyio.from_thread
import anyio.to_thread
from tests.agents import new_agent

from actonce.integrations.handler_loop import run_async


def test_threads_of_the_handler_loop_report_to_that_loop(run_agent):
    """One that reported to the inner loop would hang whichever task got it next."""
    agent = new_agent("app")

    async def work(ctx):
        reported_to = await anyio.to_thread.run_sync(anyio.from_thread.run_sync, asyncio.get_running_loop)
        return reported_to is asyncio.get_running_loop()

    @agent.task("nested")
    def nested(ctx, _):
        return asyncio.run(run_async(work))

    assert run_agent(agent).submit("nested").result() is True
