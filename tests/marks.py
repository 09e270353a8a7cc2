"""Marks for single cases of a parametrized test."""

import pytest


def first_is_quick(values):
    """The values of one parameter, with all but the first marked `slow`."""
    first, *others = values
    return [first, *(pytest.param(value, marks=pytest.mark.slow) for value in others)]
