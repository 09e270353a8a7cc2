"""The one formula for exponential backoff."""

from actonce_transports.backoff import exponential_s


def test_a_pause_grows_by_its_factor_up_to_the_longest():
    assert [exponential_s(0.5, 3.0, growths) for growths in range(5)] == [0.5, 1.0, 2.0, 3.0, 3.0]
    assert [exponential_s(0.5, 30.0, growths, factor=4.0) for growths in range(4)] == [0.5, 2.0, 8.0, 30.0]


def test_jitter_picks_a_point_in_the_upper_half():
    assert [exponential_s(1.0, 4.0, 9, jitter=jitter) for jitter in (0.0, 0.5, 1.0)] == [2.0, 3.0, 4.0]


def test_endless_failures_wait_the_longest_pause():
    assert exponential_s(0.05, 60.0, 10**9, factor=4.0) == 60.0
    assert exponential_s(1.0, 15.0, 10**9, factor=1.05) == 15.0
