"""Marks every eighth of the gate's quick tests in each file as `sample`. The README's command runs those."""

from collections import defaultdict

import pytest

STEP = 8


def pytest_configure(config):
    config.addinivalue_line("markers", f"sample: one in {STEP} of each file's quick tests; set automatically")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Runs before `-m` selects. The tests are sorted, so that every run marks the same ones, whatever their order."""
    files = defaultdict(list)
    for item in sorted(items, key=lambda item: item.nodeid):
        if item.get_closest_marker("gate") and not item.get_closest_marker("slow"):
            files[item.path].append(item)
    for tests in files.values():
        for item in tests[::STEP]:
            item.add_marker("sample")
