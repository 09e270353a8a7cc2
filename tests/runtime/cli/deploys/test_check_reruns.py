"""`actonce check` passes unchanged code whose tasks are paused, or have read memory that has changed since."""

import asyncio

import anyio
import pytest
from tests.agents import new_agent

from actonce import Replica
from actonce.engine.dry_run.findings import Verdict
from actonce.features.changes.sharing import Shared
from actonce.server.dry_run import check_mesh

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_such_tasks_fit(tmp_path):
    agent = new_agent("notes")
    reached = asyncio.Semaphore(0)

    async def hang_up():
        reached.release()
        raise ConnectionResetError

    @agent.task("note")
    async def note(ctx, text):
        ctx.memory.list("latest").append(text)
        ctx.memory.text("all").append(text * 20_000)

    @agent.task("read")
    async def read(ctx, name):
        await ctx.step("model", len, ctx.memory.list(name)[-1] if name == "latest" else str(ctx.memory.text(name)))
        await ctx.effect("send", hang_up)

    with anyio.fail_after(60):
        async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
            await replica.settled()
            await (await replica.submit("note", "a")).result()
            for name in ("latest", "all"):
                await replica.submit("read", name)
                await reached.acquire()
            await (await replica.submit("note", "b")).result()
            checked = await check_mesh(agent, at=replica.address, secret=None, tls=None, limit_s=20)
    assert [one.finding.verdict for one in checked] == [Verdict.FITS] * 2, checked


async def test_the_apps_variables_are_searched_only_for_a_task_with_recorded_changes(tmp_path, monkeypatch):
    """The search takes longer than the replay of a short task."""
    agent = new_agent("baskets")
    reached = asyncio.Semaphore(0)

    async def hang_up():
        reached.release()
        raise ConnectionResetError

    async def fill(basket, items):
        basket.extend(items)

    @agent.task("order")
    async def order(ctx, items):
        await ctx.step("fill", fill, [], items)
        await ctx.effect("send", hang_up)

    searched_for = []
    note_start = Shared.note_start

    def noted(shared):
        searched_for.append(shared._attempt().task)
        return note_start(shared)

    with anyio.fail_after(60):
        async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
            for key, items in (("empty", []), ("full", ["tea"])):
                await replica.submit("order", items, key=key)
                await reached.acquire()
            monkeypatch.setattr(Shared, "note_start", noted)
            checked = await check_mesh(agent, at=replica.address, secret=None, tls=None, limit_s=20)
    assert [one.finding.verdict for one in checked] == [Verdict.FITS] * 2, checked
    assert searched_for == ["order/full"]
