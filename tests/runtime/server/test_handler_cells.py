"""Worker processes, large values and `actonce check` on real cells."""

import threading

import pytest
from tests.agents import new_agent
from tests.nats_cluster import WAIT_S
from tests.real_cells import SECRET, RealCells, moving

from actonce import TaskFailed
from actonce.engine.dry_run.findings import Verdict
from actonce.server.dry_run import check_mesh

pytestmark = pytest.mark.slow

agent = new_agent("bot")
spawned = threading.Event()


@agent.task("count", executor="process")
def count(ctx, is_shared):
    (ctx.memory if is_shared else ctx.conversation).counter("calls").add()


@agent.task("child")
async def child(ctx, text):
    return len(text) or await ctx.wait_for("never")


@agent.task("parent")
async def parent(ctx, size):
    assert await ctx.gather(await ctx.spawn("child", "x" * size, conversation=moving("child/"))) == [size]
    endless = await ctx.spawn("child", "", conversation=moving("child/"))
    spawned.set()
    await ctx.gather(endless)


def test_handlers_in_real_cells(tmp_path):
    with RealCells(lambda _: agent, tmp_path) as cells:
        cells.result(cells.home, "count", False, conversation="ada")
        with pytest.raises(TaskFailed, match=r"use ctx\.conversation"):
            cells.result(cells.home, "count", True, conversation="ada")
        cells.split()
        cells.call(cells.home.submit, "parent", 2_000_000, key="stays/")
        assert spawned.wait(WAIT_S)
        for replica, kind in [(cells.home, "parent"), (cells.two, "child")]:
            found = cells.call(check_mesh, agent, at=replica.address, secret=SECRET, tls=None, limit_s=WAIT_S)
            assert [(one.kind, one.finding.verdict) for one in found] == [(kind, Verdict.FITS)]
