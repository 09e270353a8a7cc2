"""`ctx.in_step` and `ctx.in_main_flow`, by which a library finds out where it is called."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.agents import new_agent
from tests.integrations.local import outcome, running

pytestmark = pytest.mark.anyio


def where(ctx):
    return {"step": ctx.in_step, "main": ctx.in_main_flow}


async def where_async(ctx):
    return where(ctx)


async def async_handler(ctx, payload):
    in_step = await ctx.step("look", where_async, ctx)
    return [where(ctx), in_step, await asyncio.create_task(where_async(ctx)), await asyncio.to_thread(where, ctx)]


def sync_handler(ctx, payload):
    with ThreadPoolExecutor() as pool:
        in_thread = pool.submit(where, ctx).result()
    return [where(ctx), ctx.step("look", where, ctx), asyncio.run(where_async(ctx)), in_thread]


@pytest.mark.parametrize(("handler", "task_is_main"), [(async_handler, False), (sync_handler, True)])
async def test_code_is_told_where_it_runs(handler, task_is_main, tmp_path):
    agent = new_agent("looking")
    agent.task("look", retries=0)(handler)
    async with running(agent, tmp_path) as replica:
        assert await outcome(replica, "look") == [
            {"step": False, "main": True},
            {"step": True, "main": True},
            {"step": False, "main": task_is_main},
            {"step": False, "main": False},
        ]
