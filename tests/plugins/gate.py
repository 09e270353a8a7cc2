"""Marks the cases that `.ci/run` runs as `gate`, by their CPU time in `durations.json`. `.ci/release` runs the others.

The gate has every cheap case. Of a test that has no cheap case it has the cheapest, unless even that is too costly.
A case without a record counts as cheap, so a new test is in the gate. The mark `promise` adds a test at any cost.
Cases marked `soak` are never in the gate, and so need no record.
"""

import inspect
from collections import defaultdict
from functools import partial

import pytest
from tests.plugins.costs import read_durations
from tests.plugins.planting import plants_a_bug

CHEAP_S = 0.5
CHEAPEST_CASE_S_MAX = 3.0


def pytest_configure(config):
    config.addinivalue_line("markers", "gate: `.ci/run` runs this case; set automatically")
    config.addinivalue_line("markers", "promise(text): the fault test of a promise, which is always in the gate")
    config.addinivalue_line(
        "markers", "system_python: needs the system's SQLite, or a call that conda-forge's Python lacks"
    )


def scenario_of(case):
    """Return what the cases have in common that only vary each other, as by a seed or a size.

    A parameter that is a function is a scenario of its own, which no other case stands in for. Planted bugs are often
    functions too, but they only test the tests.
    """
    parameters = case.callspec.params.values() if hasattr(case, "callspec") and not plants_a_bug(case) else ()
    functions = [value for value in parameters if inspect.isfunction(value) or isinstance(value, partial)]
    return (case.path, case.originalname, *functions)


def choose(seconds):
    """Return the gate's cases of one scenario, given the CPU time of each case, or None if it has no record."""
    recorded = {case: cpu_s for case, cpu_s in seconds.items() if cpu_s is not None}
    chosen = {case for case in seconds if case not in recorded or recorded[case] < CHEAP_S}
    cheapest = min(recorded, key=recorded.get, default=None)
    if cheapest is not None and recorded[cheapest] <= CHEAPEST_CASE_S_MAX:
        chosen.add(cheapest)
    return chosen


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    """Mark the cases before anything selects by marks. They are sorted, so that every run breaks ties alike."""
    durations = read_durations(config.rootpath)
    scenarios = defaultdict(dict)
    for case in sorted(items, key=lambda item: item.nodeid):
        if case.get_closest_marker("soak"):
            continue
        if case.get_closest_marker("promise"):
            case.add_marker("gate")
        else:
            file, _, name = case.nodeid.partition("::")
            scenarios[scenario_of(case)][case] = durations.get(file, {}).get(name)
    for seconds in scenarios.values():
        for case in choose(seconds):
            case.add_marker("gate")
    return (yield)
