"""The report does not take the runs of a retried task for runs on two sides of a partition."""

import asyncio
from dataclasses import replace

from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.settings import LAN
from actonce.core.world import nothing
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce_crdt import Done, Reopen

TASKS = [f"job/{number}" for number in range(10)]


def test_dead_letters_that_are_retried_twice_around_a_kill_have_not_run_twice():
    """Compaction discards the first retry from the log of a, while the failures stay in the logs of the others."""
    agent = new_agent("shop")
    runs = []

    @agent.task("job", retries=0)
    async def job(ctx, _):
        runs.append(ctx.task)
        if runs.count(ctx.task) < 3:
            raise ValueError("the supplier is down")
        await asyncio.sleep(3)  # the logs are compacted while the task is open

    async def retry_all(lab):
        assert await lab.quiet()
        for task in TASKS:
            Commands(lab.engine("a")).retry(task, nothing)
        assert await lab.quiet()

    def count(lab, task, kind):
        return sum(type(record) is kind for record in lab.engine("a").ledger.view_of(task).history(task))

    async def scenario():
        lab = Lab(agent, "abc", replace(LAN, compact_after_entries=10, archive_after_s=0.05))
        await lab.form()
        await asyncio.gather(*(lab.outcome("job", key=task.removeprefix("job/")) for task in TASKS))
        lab.restart("c")
        await retry_all(lab)
        await retry_all(lab)
        await asyncio.sleep(3)
        assert any((count(lab, task, Done), count(lab, task, Reopen)) == (3, 1) for task in TASKS)
        assert sorted(runs) == sorted(TASKS * 3)
        assert finish(Queries(lab.engine("a")).report())["ran_twice"] == []

    run(scenario)
