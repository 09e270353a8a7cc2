"""Handlers that a replay must stop. The oracle accepts no stop, so each is judged here by what the services saw."""

import pytest
from tests.simulation.search.plans import Place
from tests.simulation.search.programs import Program
from tests.simulation.search.setups import draw_setup
from tests.simulation.search.trials import Subject

from actonce.features.replay.matching import Matcher
from actonce.features.replay.omissions import Omissions

TRIALS = 3
TRIP = """\
async def turn0(ctx):
    await ctx.effect(declared("bank", "bank_book"), bank, "book")
    try:
        await ctx.step("flight", ask, "flight", [1])
    except OSError:
        await ctx.effect(declared("bank", "bank_undo"), bank, "undo")
        raise
    return "booked"
"""
"""The first search for a flight fails, and a retry finds one."""
LETTERS = """\
async def turn0(ctx):
    name = "ann" if is_first_process() else "bob"
    letter = await ctx.step("letter", ask, name, [])
    await ctx.step("proof", ask, "proof", [])
    await ctx.post("feed", f"{name}={letter}")
"""
"""It reads its next customer outside a step, and a later process finds another one."""


def trials_of(source, seed, **options):
    """Return the trials without a fault, and with one at a call or an action. Nobody retries or cancels the turn."""
    subject = Subject(Program((source,), **options), draw_setup(seed), seed)
    struck = subject.trials_where(
        lambda plan, point: point.place in (Place.CALL, Place.ACTION) and not plan.cancel, TRIALS
    )
    trials = [subject.without_faults, *struck]
    assert [trial.breakdowns for trial in trials if trial.breakdowns] == []
    return trials


def undone_trips(seed):
    """Return the actions of each trial whose trip counts as booked, although it was undone."""
    evidences = (trial.evidence for trial in trials_of(TRIP, seed, retries=2))
    booked = ([action.word for action in one.actions] for one in evidences if (True, "booked") in one.results["turn0"])
    return [words for words in booked if words != ["book"]]


def swapped_letters(seed):
    """Return the posts that give a name a letter which the model has not written for it."""
    swapped = []
    for trial in trials_of(LETTERS, seed):
        for action in trial.evidence.actions:
            name, _, letter = action.word.partition("=")
            if letter not in [answer.text for answer in trial.evidence.answers[name]]:
                swapped.append(action.word)
    return swapped


@pytest.mark.seeds(slow=[1], soak=range(2, 30))
def test_an_undo_in_an_except_block_stands(seed):
    assert undone_trips(seed) == []


@pytest.mark.seeds(slow=[2], soak=range(3, 30))
def test_no_step_gets_the_result_of_another_item(seed):
    assert swapped_letters(seed) == []


@pytest.mark.slow
def test_a_forgotten_undo_is_caught(catch, bug_patch):
    bug_patch.setattr(Omissions, "_is_owed", lambda *_: False)
    catch(1, undone_trips)


@pytest.mark.slow
def test_a_result_for_other_input_is_caught(catch, bug_patch):
    bug_patch.setattr(Matcher, "needs_equal_input", lambda *_: False)
    catch(2, swapped_letters)
