"""The replica that has founded a mesh can be lost or replaced like any other."""

import pytest
from tests.runtime.harness import run
from tests.simulation.roster.replacing import LIMIT, SHARE, Fleet, fleet_of

from actonce.features.quotas.succession import Succession
from actonce.guards import roster


async def lose_the_founders_disk(seed=1):
    fleet = await fleet_of(seed=seed)
    fleet.kill("a")
    fleet.wipe("a")
    await fleet.lapse(3)
    fleet.start("a", new=True)
    await fleet.sure(lambda: fleet.all_see(3))
    await fleet.lapse(6)
    assert fleet.permits() == LIMIT - SHARE, "it has withdrawn the permits of its second mesh"
    fleet.kill("c")
    fleet.pay("b")
    await fleet.until(lambda: bool(fleet.feed.keys()), 8)
    return len(fleet.feed.keys())


@pytest.mark.seeds(quick=[1], soak=range(2, 20))
def test_a_founder_that_starts_as_new_again_gets_its_vote_back(seed):
    assert run(lose_the_founders_disk, seed) == 1


def test_a_founder_that_counts_as_removed_is_caught(bug_patch):
    bug_patch.setattr(roster, "is_contested", lambda rosters, number: False)
    assert run(lose_the_founders_disk) == 0


class Growing(Fleet):
    has_search = False

    def _agent(self, world, feed):
        agent = super()._agent(world, feed)
        if self.has_search:
            agent.quota("search", 6, "1m")

            @agent.task("search")
            async def search(ctx, payload):
                async with ctx.quota("search"):
                    await feed.provider.call(world, "search", requests=1)

        return agent

    async def searches(self, *names):
        """Ask each replica for more calls than the limit allows, and count those that the provider gets."""
        for name in names:
            for number in range(8):
                self.submit(name, "search", None, f"{name}{number}")
        await self.lapse(5)
        return len(self.feed.provider.calls)


async def add_a_quota_after_two_replacements():
    fleet = await Growing(guard="available", reclaim=None).form("a")
    await fleet.replace("a", "b", kill=False, surge=True)
    fleet.has_search = True
    await fleet.replace("b", "c", kill=False, surge=True)
    return await fleet.searches("c")


def test_a_quota_can_be_added_after_the_founder_has_left():
    assert run(add_a_quota_after_two_replacements) == 6


def test_a_founder_that_takes_its_right_along_is_caught(bug_patch):
    bug_patch.setattr(Succession, "review", lambda self, can_keep: None)
    assert run(add_a_quota_after_two_replacements) == 0


def test_a_quota_works_while_only_the_founder_has_the_new_code():
    async def scenario():
        fleet = await Growing().form()
        await fleet.leave("a")
        fleet.has_search = True
        fleet.start("a")
        await fleet.sure(lambda: fleet.all_see(3))
        assert await fleet.searches("a") == 6

    run(scenario)


def test_a_founder_and_its_successor_create_a_quota_once_across_a_partition():
    async def scenario():
        fleet = await Growing(guard="available", reclaim=None, start_alone_after_s=5.0).form("ab")
        await fleet.leave("a")
        fleet.has_search = True
        fleet.isolate("a")
        fleet.restart("b")
        fleet.start("a")
        await fleet.sure(lambda: all(engine.membership.settled for engine in fleet.live()))
        assert await fleet.searches("a", "b") == 6

    run(scenario)


def test_a_stand_in_raises_a_limit_once_the_founder_stays_away(monkeypatch):
    async def scenario():
        fleet = await Fleet(guard="available", reclaim=None).form("a")
        monkeypatch.setattr("tests.simulation.roster.replacing.LIMIT", 2 * LIMIT)
        await fleet.replace("a", "b", kill=False, surge=True)
        await fleet.lapse(2)
        assert fleet.permits() == LIMIT
        fleet.skip_time(600)
        await fleet.sure(lambda: fleet.permits() == 2 * LIMIT)

    run(scenario)
