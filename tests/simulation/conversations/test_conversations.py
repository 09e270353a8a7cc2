"""The order of turns under faults: scenarios, planted bugs and seeds."""

from contextlib import suppress

import pytest
from tests.marks import first_is_quick
from tests.runtime.harness import run
from tests.simulation.conversations import conversation_seeds
from tests.simulation.conversations.conversing import SCENARIOS, Chat, two_owners_claim_two_turns
from tests.simulation.conversations.planted_conversations import PLANTED, only_voters

from actonce.sim.conversation_checkers import ORDER


@pytest.mark.parametrize("scenario", first_is_quick(SCENARIOS))
def test_turns_stay_in_order(scenario):
    run(scenario, Chat)


@pytest.mark.parametrize("order", [("a", "b", 0.0), ("b", "a", 0.02)], ids=["at once", "one after the other"])
def test_the_voters_alone_keep_one_history(order, monkeypatch):
    only_voters(monkeypatch)
    run(two_owners_claim_two_turns, Chat, *order)


@pytest.mark.parametrize(("ahead_s", "merged"), [(0.0, [1, 2, 3, 4]), (30.0, [2, 4, 1, 3])])
@pytest.mark.modes(guard="available")
def test_after_a_partition_each_side_keeps_its_order_and_the_clocks_interleave_them(ahead_s, merged):
    async def scenario():
        chat = Chat()
        await chat.form()
        chat.isolate("a")
        await chat.lapse(5.0)
        chat.force_skew("a", ahead_s)
        for number, name in enumerate("abab", 1):
            await chat.say(name, number)
            await chat.ended(number, name)
        chat.heal()
        await chat.sure(chat.converged)
        assert chat.items("a") == chat.items("b") == merged

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "scenario"), PLANTED)
def test_the_order_checker_catches_a_planted_bug(plant, scenario, bug_patch):
    plant(bug_patch)
    meshes = []

    def make(*names, **options):
        meshes.append(Chat(*names, **options))
        return meshes[0]

    async def violations():
        with suppress(AssertionError):
            await scenario(make)
        return [text for checker in ORDER for text in checker(meshes[0])]

    assert run(violations)


OWNER_WITH_A_SLOW_CLOCK = (330, 346)
"""A turn's deadline has passed by the first replica's clock, and is an hour away by its owner's."""


@pytest.mark.seeds(quick=[1], slow=[2, 5, *OWNER_WITH_A_SLOW_CLOCK], soak=[3, 4, *range(6, 19)])
@pytest.mark.draws_modes(but=OWNER_WITH_A_SLOW_CLOCK)
def test_seeds(seed):
    outcome = conversation_seeds.run(seed)
    assert outcome.violations == []
    assert outcome.sometimes["turns"]
