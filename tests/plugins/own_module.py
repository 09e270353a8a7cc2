"""A plugin that leaves only the running test's own file in `sys.modules`, of all the test files that were collected.

Actonce searches the global variables of a handler's app, for example to tell a service from a step's input. For a
handler in a test, that app is the package `tests`. With every test file in it, those searches would take a quarter of
the suite's time, and other files' variables would use up their limits. No test file imports another.
"""

import sys

import pytest


def imported_test_files():
    return [name for name in sys.modules.copy() if name.startswith("tests.") and ".test_" in name]


def pytest_collection_finish():
    for name in imported_test_files():
        del sys.modules[name]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, item.module.__name__, item.module)
        return (yield)
