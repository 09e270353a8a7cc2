"""Marks every eighth quick test of each file `sample`. The README's command runs those, and `.ci/run` all."""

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
        if not item.get_closest_marker("slow") and not item.get_closest_marker("soak"):
            files[item.path].append(item)
    for tests in files.values():
        for item in tests[::STEP]:
            item.add_marker("sample")
