"""The clock of the real world, on systems that are not at hand."""

from types import SimpleNamespace

from actonce.server.real_world import steady_clock


def test_promises_are_dated_by_a_clock_that_counts_sleep_and_never_steps_back() -> None:
    linux = SimpleNamespace(CLOCK_MONOTONIC=1, CLOCK_MONOTONIC_RAW=4, CLOCK_BOOTTIME=7)
    macos = SimpleNamespace(CLOCK_MONOTONIC=6, CLOCK_MONOTONIC_RAW=4)
    freebsd = SimpleNamespace(CLOCK_MONOTONIC=4)
    assert [steady_clock(system) for system in (linux, macos, freebsd)] == [7, 4, 4]
