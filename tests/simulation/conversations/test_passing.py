"""Reminders that pass a waiting turn, under faults: scenarios, planted bugs and seeds."""

from dataclasses import replace

import pytest
from tests.runtime.harness import run
from tests.simulation.conversations.passing import Waiting, answer_arrives_during_a_reminder, under_faults
from tests.simulation.waits.waiting import put_to_disk

from actonce.core.settings import EAGER_ARCHIVE
from actonce.features.conversations.passing import Passing
from actonce.features.memory.transaction import Transaction
from actonce.tasks.turns import queues as turn_queues

SOON_DORMANT = replace(EAGER_ARCHIVE, unload_after_s=0.2)


@pytest.mark.parametrize("wait", ["approval", "message"])
def test_an_answer_waits_for_the_running_reminder(wait):
    assert run(answer_arrives_during_a_reminder, "available", wait) == []


@pytest.mark.slow
@pytest.mark.parametrize("guard", ["available", "majority"])
def test_the_owner_dies_during_the_reminder(guard):
    assert run(lambda: answer_arrives_during_a_reminder(guard, "message", kills=True)) == []


@pytest.mark.slow
def test_a_dormant_turn_is_passed():
    async def scenario():
        lab = Waiting(settings=SOON_DORMANT)
        await lab.form()
        await lab.tell("1")
        await lab.tell("buy", "approval")
        for text in ("tea", "milk"):
            await put_to_disk(lab, "chat/buy")
            await lab.remind(text)
            await lab.has_posted(text, 4)
        lab.signal("b", "chat/buy", "approval", True)
        assert (await lab.violations(), lab.items()) == ([], ["1", "tea", "milk", "buy"])

    run(scenario)


@pytest.mark.slow
def test_a_reminder_passes_a_turn_that_release_0_3_0_has_left_waiting(monkeypatch):
    """That release did not note which memory a turn has used."""

    async def scenario():
        lab = Waiting(settings=SOON_DORMANT)
        with monkeypatch.context() as old_writer:
            old_writer.setattr(Passing, "_note", lambda self, run: None)
            await lab.form()
            await lab.tell("buy", "approval")
            await lab.lapse(5)
            for name in "abc":
                lab.kill(name)
        for name in "abc":
            lab.start(name)
        await lab.lapse(3)
        await lab.remind("tea")
        await lab.has_posted("tea")
        await lab.lapse(1)
        lab.signal("b", "chat/buy", "approval", True)
        assert (await lab.violations(), lab.items()) == ([], ["buy", "tea"])

    run(scenario)


def first_that_is_awake(party, *, asleep, reminder):
    woken = (task for task, state in party.items() if task not in asleep and not turn_queues.has_given_way(state))
    return next(woken, reminder or next(iter(party)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "bug", "finding"),
    [
        (Passing, "must_give_way", lambda self, run: False, "buy saw"),
        (Passing, "_removals", lambda self, writes, other: iter(()), "buy saw"),
        (Transaction, "_in_view", lambda self, name, items, reverse: items, "buy saw"),
        (turn_queues, "choose_head", first_that_is_awake, "without the outcome of remind/"),
    ],
    ids=["commits at once", "trims the turn's view", "no view", "the answer displaces the reminder"],
)
def test_a_planted_bug_is_caught(owner, name, bug, finding, bug_patch):
    bug_patch.setattr(owner, name, bug)
    assert finding in str(run(answer_arrives_during_a_reminder))


@pytest.mark.seeds(slow=[1], soak=range(2, 40))
@pytest.mark.draws_modes
def test_seeds(seed):
    assert run(under_faults, seed) == []
