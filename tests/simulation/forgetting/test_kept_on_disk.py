"""Dead letters and waiting children stay on disk: a replica holds no more in RAM for many than for a few."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.forgetting.memory_checkers import sizes

from actonce import NonRetryable
from actonce.core.settings import EAGER_ARCHIVE
from actonce.storage import open_tasks

FEW, MANY = 20, 120


async def growth(kind):
    """What has grown by at least one item for every other task. The times of unloading have a limit of their own."""
    agent = new_agent("shop")

    @agent.task("done")
    async def done(ctx, _):
        pass

    @agent.task("dead")
    async def dead(ctx, _):
        raise NonRetryable("always")

    @agent.task("child")
    async def child(ctx, _):
        await ctx.sleep("300d")

    @agent.task("waiting-child")
    async def waiting_child(ctx, _):
        await ctx.spawn("child", None)

    @agent.task("dead-follower")
    async def dead_follower(ctx, _):
        await ctx.spawn("dead", None, after=[await ctx.spawn("done", None)])

    lab = Lab(agent, settings=replace(EAGER_ARCHIVE, unload_after_s=0.5, forget_after_s=5.0))
    engine = await lab.form()
    found = []
    for numbers in (range(FEW), range(FEW, MANY)):
        for number in numbers:
            lab.put(kind, key=str(number))
        await asyncio.sleep(15)
        lab.skip_time(86_400)
        await asyncio.sleep(15)
        found.append(Counter(dict(sizes(engine)), resident=len(engine.ledger.state.tasks)))
    grown = found[1] - found[0]
    return {path for path, count in grown.items() if count >= (MANY - FEW) / 2 and not path.endswith("_unloaded_at")}


@pytest.mark.parametrize("kind", ["dead", "dead-follower", "waiting-child"])
def test_nothing_grows_that_does_not_with_finished_tasks(kind, caplog, monkeypatch):
    monkeypatch.setattr("actonce.tasks.readiness.STALE_MAX", 4)
    caplog.set_level("CRITICAL", "actonce.handlers")
    assert run(growth, kind) - run(growth, "done") == set()


def test_children_that_stay_in_ram_are_caught(bug_patch):
    bug_patch.setattr(open_tasks, "_is_tied", lambda state: True)
    assert "resident" in run(growth, "waiting-child")
