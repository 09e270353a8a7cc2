"""Of two replicas, one has the vote. The pair survives everything but the death or isolation of that one."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.roster.shops import Shop

from actonce import Traits
from actonce.facade.status import elections, reporting
from actonce.guards.autopilot import Autopilot

STARTS = pytest.mark.parametrize("how", ["new", "expect"])


@STARTS
@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.promise("Only one side of a partition acts")
def test_a_plain_agent_pays_once_in_a_partition(names, how):
    async def scenario():
        shop = await Shop(names).open(how)
        shop.isolate("a")
        assert await shop.times_paid(names) == 1

    run(scenario)


async def goes_on_without(event, gone, how):
    shop = await Shop("ab").open(how, {"a": Traits(priority=1)})
    if event == "kill":
        shop.kill(gone)
    else:
        await shop.leave(gone)
    assert await shop.times_paid("ab") == 1


@STARTS
@pytest.mark.parametrize(("event", "gone"), [("kill", "b"), ("stop", "b"), ("stop", "a")])
def test_it_goes_on_when_the_backup_dies_or_either_stops(event, gone, how):
    run(goes_on_without, event, gone, how)


def test_a_pair_with_two_voters_is_caught(bug_patch):
    bug_patch.setattr(Autopilot, "_is_pair", False)
    with pytest.raises(AssertionError):
        run(goes_on_without, "kill", "b", "expect")


@STARTS
@pytest.mark.parametrize("traits", [Traits(priority=1), Traits(weight=2)], ids=["priority", "weight"])
def test_the_higher_member_gets_the_vote_and_gets_it_back_after_a_restart(traits, how):
    async def scenario():
        shop = await Shop("ab").open(how, {"b": traits})
        await shop.sure(lambda: shop.voters("a") == "b", 5)
        await shop.leave("b")
        assert shop.voters("a") == "a"
        engine = shop.start("b")
        await shop.sure(lambda: engine.membership.settled and elections.is_ready(engine), 10)
        assert shop.voters("b") == "b"
        shop.isolate("a")
        assert await shop.times_paid("b") == 1

    run(scenario)


def test_of_two_equal_members_the_one_that_has_the_vote_keeps_it():
    async def scenario():
        shop = await Shop("ab").open()
        await shop.leave("a")
        shop.start("a")
        await asyncio.sleep(10)
        assert shop.voters("a") == "b"

    run(scenario)


def test_the_pair_and_a_backup_that_waits_name_the_ways_on():
    async def scenario():
        shop = await Shop("ab").open()
        at_start = " ".join(reporting.degraded(shop.engine("b")))
        shop.kill("a")
        assert await shop.times_paid("b") == 0
        while_waiting = " ".join(reporting.degraded(shop.engine("b")))
        for way in ("`actonce witness`", 'guard="available"'):
            assert way in at_start
            assert way in while_waiting
        assert "`actonce roster recover`" in while_waiting

    run(scenario)


def test_a_roster_of_three_does_not_shrink_to_a_pair():
    async def scenario():
        shop = await Shop("abc").open("expect")
        await shop.leave("c")
        await asyncio.sleep(20)
        assert shop.voters("a") == "abc"

    run(scenario)


def test_a_third_replica_that_joins_later_lets_any_one_die():
    async def scenario():
        shop = Shop("abc")
        shop.names = "ab"
        shop.nodes["a"].join = shop.nodes["b"].join = ("a", "b")
        await shop.open("expect")
        shop.start("c")
        await shop.sure(lambda: shop.voters("b") == "abc" and shop.engine("b").electorate.is_stable, 10)
        shop.kill("a")
        assert await shop.times_paid("bc") == 1

    run(scenario)
