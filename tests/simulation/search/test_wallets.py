"""A write counts exactly once through failures, cancellations, crashes, deploys and retries, but for planted bugs."""

import pytest
from tests.simulation.search.trials import Subject, search

from actonce.features.endings.keeping import Keeping
from actonce.features.memory.kept import retry
from actonce.features.memory.kept.earlier import EarlierStore


@pytest.mark.seeds(quick=[1], slow=[2])
def test_a_few_faults_leave_the_books_right(seed):
    assert search(seed, 2, wallet=True) == []


@pytest.mark.seeds(slow=[548970699], release=range(3, 9), soak=range(9, 200))
def test_many_faults_leave_the_books_right(seed):
    assert search(seed, wallet=True) == []


@pytest.mark.seeds(release=range(1, 5), soak=range(5, 100))
def test_far_members_and_large_values_leave_the_books_right(seed):
    assert search(seed, 3, wallet=True, uneven=True) == []


def failures_keep_nothing(patch):
    patch.setattr(Keeping, "plan", lambda *_, **__: None)


def refused_effects_count(patch):
    patch.setattr(Keeping, "_counts", lambda *_, **__: True)


def retries_write_again(patch):
    patch.setattr(retry, "remainders", lambda pending, kept: list(pending))


def retries_read_their_kept_writes(patch):
    patch.setattr(EarlierStore, "_earlier_state", lambda *_: None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "program"),
    [
        (failures_keep_nothing, 3),
        (refused_effects_count, 20),
        (retries_write_again, 1),
        (retries_read_their_kept_writes, 1),
    ],
)
def test_wrong_books_are_caught(plant, program, catch, bug_patch):
    def shows_bug(seed):
        subject = Subject.draw(seed, members="abc", wallet=True)
        return subject.findings(subject.without_faults)

    plant(bug_patch)
    catch(program, shows_bug)
