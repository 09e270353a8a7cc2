"""Who makes the rights of quotas, where that is not simply the one replica that began with `--new`."""

from __future__ import annotations

import pytest
from tests.runtime.harness import Lab, run
from tests.simulation.quotas.quota_work import Work

from actonce.engine.status import quotas as quota_report
from actonce.model.agent import Agent


@pytest.mark.parametrize("later", [False, True])
def test_where_each_replica_was_new_a_limit_exists_once(later: bool) -> None:
    """Each made a mesh, and these joined; also if the quota is one of a later version of the agent."""
    bare, work = Agent("kevin"), Work(limit=30, per=2.0)
    bare.task("do")(work.handler)
    agents = [bare if later else work.agent]

    async def joined(lab: Lab) -> None:
        await lab.sure(lambda: lab.all_see(2))

    async def scenario() -> None:
        lab = Lab(bare, "ab")
        lab._make_agent = lambda world, feed: agents[-1]
        for name in "ab":
            lab.start(name, new=True)
        await joined(lab)
        agents.append(work.agent)
        for name in "ab":
            await lab.leave(name)
            lab.start(name)
            await joined(lab)
        assert [len(engine.quotas.founders) for engine in lab.live()] == [2, 2]
        accounts = [engine.quotas.slots["llm/requests"].account for engine in lab.live()]
        await lab.sure(lambda: sum(account.held for account in accounts) == 30)
        await lab.sure(lambda: all(quota_report.quotas(engine)["warnings"] == [] for engine in lab.live()))

    run(scenario)


def test_a_follower_that_has_read_nothing_yet_says_nothing_of_rights() -> None:
    async def scenario() -> None:
        lab = Lab(Work(limit=30, per=2.0).agent, "ab")
        lab.nodes["b"].follow = True
        assert quota_report.quotas(lab.start("b"))["warnings"] == []

    run(scenario)
