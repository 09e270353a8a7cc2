"""The option `--budget SECONDS`: no test begins after that time, and the cases of `--seeds` are shuffled."""

import random
import time

import pytest

DEADLINE = pytest.StashKey[float]()


def pytest_addoption(parser):
    parser.addoption("--budget", type=float, metavar="SECONDS", help="begin no test this long after the first")


def pytest_collection_modifyitems(config, items):
    """Mix the cases of all files, so that the time is not spent on the first. Each worker gets the same order."""
    if config.option.budget is not None and config.option.seeds:
        random.Random(config.option.seeds[0]).shuffle(items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item):
    """Leave the test out, without an outcome, once the time is spent."""
    budget_s = item.config.option.budget
    now = time.monotonic()
    if budget_s is not None and now > item.config.stash.setdefault(DEADLINE, now + budget_s):
        return True
    return None
