"""A sample of the generated handlers, and planted bugs that they must find."""

import pytest
from tests.simulation.replay.trials import check

from actonce.features.steps.matching import Matcher
from actonce.features.steps.order import DeliveryOrder
from actonce.features.steps.sites import Frame

SEEDS = [1, 2, 3, 5, 8, 12, 15, 47, 80, 81, 92, 101, 137, 253, 562, 591]
SEEDS += [1160, 1592, 2220, 2668, 2826, 2886, 2947, 3321, 3470, 3550, 4219]


@pytest.mark.seeds(quick=SEEDS[:1], slow=SEEDS[1:], soak=range(5001, 5051))
def test_a_rerun_equals_an_uninterrupted_run_or_stops(seed):
    assert list(check(seed)) == []


def matched_by_position(patch):
    patch.setattr(Matcher, "match", lambda self, made, flow, is_present: by_position(self, made, flow))


def by_position(matcher, made, flow):
    record = next(iter(matcher._unused.get(made.group, ())), None)
    if record is not None:
        matcher._remove(record)
    return record


def matched_by_input_alone(patch):
    patch.setattr(Matcher, "_candidates", lambda *args: iter(()))


def delivered_as_they_come(patch):
    async def at_once(self, ticket):
        ticket.is_over = True

    patch.setattr(DeliveryOrder, "turn", at_once)


def control_flow_unknown(patch):
    patch.setattr(Frame, "precedes", lambda self, other: False)


def apologies_borrowed(patch):
    patch.setattr(Matcher, "_is_apology", lambda self, record: False)


def overtaking_unseen(patch):
    patch.setattr(Matcher, "_is_overtaken", lambda *args: False)


def namesakes_unchecked(patch):
    patch.setattr(Matcher, "check_namesakes", lambda *args, **kwargs: None)


PLANTED = [
    (matched_by_position, 1, "was done 2 times"),
    (matched_by_input_alone, 5, "was done 2 times"),
    (delivered_as_they_come, 12, "got the result of"),
    (control_flow_unknown, 81, "is missing"),
    (apologies_borrowed, 137, "it stopped"),
    (overtaking_unseen, 80, "got the result of"),
    (namesakes_unchecked, 562, "got the result of"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "seed", "says"), PLANTED, ids=lambda value: getattr(value, "__name__", ""))
def test_a_planted_bug_is_found(plant, seed, says, monkeypatch):
    """The test above runs the same seeds without a bug."""
    plant(monkeypatch)
    assert any(says in finding for finding in check(seed))
