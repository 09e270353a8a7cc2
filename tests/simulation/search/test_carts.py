"""Calls, `ctx.first`, signals of handlers and attributes keep their promises under faults, but for planted bugs."""

import itertools

import pytest
from tests.simulation.search.plans import CUTS, Kind, Place
from tests.simulation.search.trials import Subject, search

from actonce.engine.handler import signalling
from actonce.features.attributes.settings import AttributeSettings

TRIALS_MAX = 20


@pytest.mark.seeds(quick=[1], slow=[2])
def test_a_few_faults_mislead_no_customer(seed):
    assert search(seed, 2, cart=True) == []


@pytest.mark.seeds(release=range(3, 9), soak=range(9, 200))
def test_many_faults_mislead_no_customer(seed):
    assert search(seed, cart=True) == []


@pytest.mark.seeds(release=range(1, 5), soak=range(5, 100))
def test_far_members_and_large_values_mislead_no_customer(seed):
    assert search(seed, 3, cart=True, uneven=True) == []


def new_signal_ids_in_each_run(patch):
    digest, numbers = signalling._digest, itertools.count()
    patch.setattr(signalling, "_digest", lambda *parts: digest(*parts, *([next(numbers)] if len(parts) == 3 else [])))


def replayed_attributes_count(patch):
    patch.setattr(AttributeSettings, "_replaces", lambda *_, **__: True)


def fault_at_a_write(plan, point):
    return point.place is not Place.COPY and point.is_holder and plan.first.kind in (*CUTS, Kind.CRASH)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "program"),
    [(new_signal_ids_in_each_run, 4), (replayed_attributes_count, 5)],
)
def test_a_misled_customer_is_caught(plant, program, catch, bug_patch):
    def shows_bug(seed):
        subject = Subject.draw(seed, members="abc", cart=True)
        trials = subject.trials_where(fault_at_a_write, TRIALS_MAX)
        return any(subject.findings(trial) for trial in trials if not trial.breakdowns)

    plant(bug_patch)
    catch(program, shows_bug)
