"""Which time stamps count as readings of the clock."""

from datetime import UTC, datetime

import pytest

from actonce.features.replay.clock_readings import READINGS_MAX, TimedInput

FIRST_S = datetime(2030, 1, 7, 9, 0, 0, 250_000, UTC).timestamp()
RERUN_S = FIRST_S + 3600


def mark_of(text):
    return TimedInput(text.encode(), called_s=FIRST_S + 1).mark(since_s=FIRST_S)


def repeats(first, rerun):
    mark = mark_of(first)
    return bool(mark) and TimedInput(rerun.encode(), called_s=RERUN_S + 1).repeats(mark, since_s=RERUN_S)


@pytest.mark.parametrize(
    ("first", "rerun"),
    [
        ("at 2030-01-07T09:00:00.500000+00:00.", "at 2030-01-07T10:00:00.7Z."),
        ("2030-01-07 09:00:00", "2030-01-07 10:00:01"),
        ("2030-01-07T10:00:01+0100", "2030-01-07T11:00:01+0100"),
        (f"{FIRST_S + 0.5}", f"{RERUN_S + 0.125}"),
        ("2030-01-07 09:00:01, 2030-01-07 09:00:01", "2030-01-07 09:00:01, 2030-01-07 10:00:01"),
        ("2030-99-99 09:00:01, 2030-01-07 09:00:01", "2030-99-99 09:00:01, 2030-01-07 10:00:01"),
    ],
)
def test_inputs_that_differ_only_in_readings_are_of_one_call(first, rerun):
    assert repeats(first, rerun)


@pytest.mark.parametrize(
    ("first", "rerun"),
    [
        ("ann 2030-01-07 09:00:01", "bob 2030-01-07 10:00:01"),
        ("2030-01-07 08:59:59", "2030-01-07 10:00:01"),
        ("2030-01-07 09:00:01", "2030-01-07 10:00:00.1"),
        ("2030-01-07 09:00:01", "2030-01-07 10:00:03"),
        ("2030-01-07 09:00", "2030-01-07 10:00"),
        ("2030-01-07 09:00:01", "no time"),
        ("2030-01-08 09:00:00, 2030-01-07 09:00:01", "2030-01-09 09:00:00, 2030-01-07 10:00:01"),
    ],
)
def test_any_other_difference_tells_two_calls_apart(first, rerun):
    assert not repeats(first, rerun)


def test_a_mark_is_bounded():
    assert not mark_of("2030-01-07 09:00:01, " * (READINGS_MAX + 1))
