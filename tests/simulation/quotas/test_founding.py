"""Who makes the rights of quotas, where that is not simply the one replica that began with `--new`."""

from __future__ import annotations

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.quotas.quota_work import Callers, Work, check, held, used

from actonce.facade.status import quotas as quota_report


@pytest.mark.parametrize("later", [False, True])
def test_where_each_replica_was_new_a_limit_exists_once(later: bool) -> None:
    """Each made a mesh, and these joined; also if the quota is one of a later version of the agent."""
    bare, work = new_agent("kevin"), Work(limit=30, per=2.0)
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
        accounts = [engine.quotas.resource_states["llm/requests"].account for engine in lab.live()]
        await lab.sure(lambda: sum(account.held for account in accounts) == 30)
        await lab.sure(lambda: all(quota_report.quotas(engine)["warnings"] == [] for engine in lab.live()))

    run(scenario)


def test_a_follower_that_has_read_nothing_yet_says_nothing_of_rights() -> None:
    async def scenario() -> None:
        lab = Lab(Work(limit=30, per=2.0).agent, "ab")
        lab.nodes["b"].follow = True
        assert quota_report.quotas(lab.start("b"))["warnings"] == []

    run(scenario)


@pytest.mark.seeds(quick=[1], soak=range(2, 50))
@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.parametrize("is_together", [False, True], ids=["one by one", "together"])
@pytest.mark.modes(guard="available")  # with the guard, the survivors of a single voter do not act
def test_survivors_have_permits_if_the_founder_is_killed_as_soon_as_they_act(seed, names, is_together) -> None:
    work = Work(limit=30, per="1m")
    survivors = names[1:]

    async def scenario() -> None:
        lab = Lab(work.agent, names, seed=seed)
        await lab.form(names if is_together else "a")
        for name in "" if is_together else survivors:
            lab.start(name)
            await lab.sure(lab.all_act)
        lab.kill("a")
        assert all(held(lab, name) > 0 for name in survivors)
        for name in survivors:
            Callers(lab, name).start(2)
        await lab.lapse(3.0)
        assert used(lab, 0.0, lab.loop.time()).total() >= 15
        lab.start("a")
        Callers(lab, "a").start(2)
        await lab.lapse(3.0)
        assert len(lab.feed.provider.calls) == 30
        check(lab, work.agent.quotas["llm"].resources[0])

    run(scenario)
