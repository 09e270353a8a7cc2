"""Failures that overlap with a change of the roster: the majority survives, or the advice restores it."""

import anyio
import pytest
from tests.runtime.harness import run
from tests.simulation.roster.replacing import LIMIT, Fleet, fleet_of, retire

from actonce.core.errors import RosterRefused
from actonce.engine.retirement import DeathUnproved
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries


@pytest.mark.slow
@pytest.mark.parametrize("silent_s", [0.0, 3.0])
def test_a_voter_leaves_soon_after_two_of_five_fell_silent(silent_s):
    async def scenario():
        fleet = await Fleet(reclaim=None).form("abcde")
        assert fleet.voters() == list("abcde")
        for name in "de":
            fleet.isolate(name)
            fleet.kill(name)
        await anyio.sleep(silent_s)
        await fleet.leave("a")
        assert fleet.voters("b") == list("abc")
        fleet.pay("b")
        await fleet.paid_once()
        assert fleet.violations() == []

    run(scenario)


def test_the_only_voter_keeps_its_vote_if_its_successor_has_just_died():
    async def scenario():
        fleet = await Fleet(reclaim=None).form("ab")
        fleet.isolate("b")
        fleet.kill("b")
        await fleet.leave("a")
        fleet.start("a")
        assert fleet.voters("a") == ["a"]

    run(scenario)


def test_the_only_voter_dies_while_it_hands_over():
    async def scenario():
        fleet = await Fleet(reclaim=None).form("ab")
        fleet.network.slow_s[frozenset("ab")] = 0.03
        heir = fleet.engine("b")
        async with anyio.create_task_group() as group:
            group.start_soon(fleet.leave, "a")
            await fleet.sure(lambda: fleet.voters("b") == ["b"])
            fleet.isolate("a")
            fleet.kill("a")
        with pytest.raises(RosterRefused, match="nothing to recover"):
            Commands(heir).recover_roster([], lambda reply: None)
        await fleet.sure(lambda: any("actonce roster recover" in text for text in fleet.warnings("b")))
        assert Queries(heir).roster()["lost"] == ["a"]
        Commands(heir).recover_roster(["a"], lambda reply: None)
        await fleet.sure(lambda: heir.electorate.votes and fleet.is_ready("b"))

    run(scenario)


def test_retiring_an_earlier_folder_does_not_ask_whether_the_running_replica_is_stopped():
    async def scenario():
        fleet = await fleet_of()
        fleet.kill("c")
        fleet.wipe("c")
        await fleet.sure(lambda: len(fleet.engine("a").membership.in_play()) == 2)
        fleet.start("c")
        await fleet.sure(lambda: fleet.is_ready("c"))
        with pytest.raises(DeathUnproved, match="c runs on a new data folder, and stays a member"):
            await retire(fleet, "c", stopped=False)
        await retire(fleet, "c")
        await fleet.sure(lambda: fleet.permits() == LIMIT)
        assert fleet.voters() == list("abc")

    run(scenario)
