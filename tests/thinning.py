"""The mark `each_value_once`: the gate tries each value of each parameter, and other combinations are marked `soak`."""

from collections import defaultdict

import pytest


def pytest_configure(config):
    config.addinivalue_line("markers", "each_value_once: combinations of parameters that add no value are `soak`")


def values_of(case):
    """Return the case's values by identity, since they may not be hashable."""
    return {(name, id(value)) for name, value in case.callspec.params.items()}


def repetitions(cases):
    """Return the cases that remain after choosing, again and again, the first with the most untried values."""
    remaining = list(cases)
    untried = set().union(*map(values_of, cases))
    while untried:
        chosen = max(remaining, key=lambda case: len(values_of(case) & untried))
        remaining.remove(chosen)
        untried.difference_update(values_of(chosen))
    return remaining


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items):
    """Mark the repetitions before anything selects by marks. The cases are sorted, so every run marks the same ones."""
    tests = defaultdict(list)
    for item in sorted(items, key=lambda item: item.nodeid):
        if item.get_closest_marker("each_value_once") and not item.get_closest_marker("soak"):
            tests[item.function].append(item)
    for cases in tests.values():
        for case in repetitions(cases):
            case.add_marker("soak")
    return (yield)
