"""Marks for single cases of a parametrized test, and for tests that need a library of an extra."""

import importlib
import os

import pytest


def require(module):
    """Import and return a module of the group `integration-tests`. Without it the test is skipped, or fails in CI.

    Call it inside a fixture or a test, so that collection stays fast.
    """
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        if os.environ.get("CI"):
            raise
        pytest.skip(f"{error.name} is not installed: pip install -e '.[dev]' --group integration-tests")


def first_is_quick(values):
    """The values of one parameter, with all but the first marked `slow`."""
    first, *others = values
    return [first, *(pytest.param(value, marks=pytest.mark.slow) for value in others)]


def others_soak(values, *, but):
    """The values of one parameter, marked `soak` except for those in `but`."""
    return [pytest.param(value, marks=() if value in but else pytest.mark.soak) for value in values]
