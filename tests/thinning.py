"""The mark `each_value_once`: the gate tries each value of each parameter, and other combinations are marked `soak`."""

from collections import Counter, defaultdict

import pytest


def pytest_configure(config):
    config.addinivalue_line("markers", "each_value_once: combinations of parameters that add no value are `soak`")


def values_of(case):
    """Return the case's values by identity, since they may not be hashable."""
    return {(name, id(value)) for name, value in case.callspec.params.items()}


def repetitions(cases):
    """Return the cases that remain after choosing some that try every value, each about equally often."""

    def novelty(case):
        counts = [tries[value] for value in values_of(case)]
        return counts.count(0), -sum(counts)

    remaining = list(cases)
    tries = Counter({value: 0 for case in cases for value in values_of(case)})
    while not all(tries.values()):
        chosen = max(remaining, key=novelty)
        remaining.remove(chosen)
        tries.update(values_of(chosen))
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
