"""A sample of the generated handlers, and planted bugs that they must find."""

import pytest
from tests.simulation.replay.trials import check

from actonce.features.changes.arguments import Arguments
from actonce.features.replay.exact import Exactness
from actonce.features.replay.matching import Matcher
from actonce.features.replay.parallel.order import DeliveryOrder
from actonce.features.steps.caught import CaughtErrors

SEEDS = [3, 9, 17, 44, 66, 209, 296, 357, 502]
FURTHER_SEEDS = [65, 110, 116, 150, 158, 228, 257, 284, 306]
FURTHER_SEEDS += [2555, 4019, 4501, 6676, 8080, 9410, 10123, 10910, 22323, 24462]


@pytest.mark.seeds(quick=SEEDS[:1], slow=SEEDS[1:], release=[0, 1, 7, 15, *FURTHER_SEEDS], soak=range(5001, 5051))
def test_a_rerun_equals_an_uninterrupted_run_or_stops(seed):
    assert list(check(seed, may_differ=True)) == []


@pytest.mark.promise("A handler is replayed after a retry or a long wait")
@pytest.mark.seeds(quick=[3], slow=[119], release=[0, 9], soak=[1, 7, 15, *range(5001, 5051)])
def test_without_may_differ_a_steady_program_goes_on_and_none_goes_wrong(seed):
    assert list(check(seed)) == []


def matched_by_input_alone(patch):
    patch.setattr(Matcher, "_fits_by_order", lambda *args: False)


def delivered_as_they_come(patch):
    async def at_once(self, ticket):
        ticket.is_over = True

    patch.setattr(DeliveryOrder, "turn", at_once)


async def nothing(*args):
    pass


def cancellations_forgotten(patch):
    patch.setattr(CaughtErrors, "_park", nothing)


def errors_forgotten(patch):
    patch.setattr(CaughtErrors, "raised", lambda *args: None)


def arguments_not_restored(patch):
    patch.setattr(Arguments, "restore", lambda *args, **options: "")


def segments_ignored(patch):
    patch.setattr(Matcher, "_is_in_segment", lambda *args: True)


def unexplained_records_ignored(patch):
    patch.setattr(Matcher, "unexplained", lambda *args: iter(()))


def members_not_told_apart(patch):
    patch.setattr(Matcher, "is_other_member", lambda *args: False)
    patch.setattr(Exactness, "compare", lambda *args: None)


def edits_trusted(patch):
    patch.setattr(Matcher, "check_confirmed", lambda self: None)


PLANTED = [
    (matched_by_input_alone, 9, "was done 2 times"),
    (delivered_as_they_come, 357, "it stopped"),
    (cancellations_forgotten, 209, "took both paths"),
    (errors_forgotten, 502, "took both paths"),
    (arguments_not_restored, 3, "got the result of"),
    (segments_ignored, 2, "it stopped"),
    (unexplained_records_ignored, 17, "was done 2 times"),
    (members_not_told_apart, 44, "got the result of"),
    (edits_trusted, 296, "is missing"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "seed", "says"), PLANTED, ids=lambda value: getattr(value, "__name__", ""))
def test_a_planted_bug_is_found(plant, seed, says, bug_patch):
    """The first test runs the same seeds without a bug."""
    plant(bug_patch)
    assert any(says in finding for finding in check(seed, may_differ=True))
