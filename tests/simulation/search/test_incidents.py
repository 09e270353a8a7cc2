"""Deadlines, and messages in a `ctx.first`, keep their promises under faults, but for planted bugs."""

from dataclasses import replace

import pytest
from tests.simulation.search.trials import Subject, search

from actonce.core.world import nothing
from actonce.features.conversations.messages import Messages
from actonce.tasks import task_deadlines


@pytest.mark.seeds(quick=[1], slow=[2])
def test_a_few_faults_lose_no_alert(seed):
    assert search(seed, 2, incidents=True) == []


@pytest.mark.seeds(release=range(3, 9), soak=range(9, 200))
def test_many_faults_lose_no_alert(seed):
    assert search(seed, incidents=True) == []


@pytest.mark.slow
@pytest.mark.parametrize(("program", "trial"), [(4, 4), (15, 6)])
def test_a_message_whose_outcome_is_only_proposed_is_neither_taken_nor_cancelled(program, trial):
    subject = Subject.draw(program, incidents=True)
    assert subject.findings(subject.trial(subject.plans(trial)[trial])) == []


def each_claim_restarts_the_deadline(patch):
    patch.setattr(task_deadlines, "asked_stamp", lambda state: (state.claim or state.task).stamp)


def a_message_is_consumed_before_it_has_won(patch):
    offer = Messages.offer

    def offer_and_consume(*arguments):
        wakeup = offer(*arguments)
        if wakeup is None:
            return None
        wakeup.commit()
        return replace(wakeup, commit=nothing)

    patch.setattr(Messages, "offer", offer_and_consume)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "finding", "program"),
    [
        (each_claim_restarts_the_deadline, "deadline ignored", 4),
        (a_message_is_consumed_before_it_has_won, "alert not in exactly one incident", 6),
    ],
)
def test_a_misled_user_is_caught(plant, finding, program, catch, bug_patch):
    def shows_bug(seed):
        subject = Subject.draw(seed, members="abc", incidents=True)
        return any(one.kind == finding for trial in subject.trials(4) for one in subject.findings(trial))

    plant(bug_patch)
    catch(program, shows_bug)
