"""The marks `modes` and `draws_modes`, which choose the modes of `new_agent`. tests/README.md describes their use."""

import math
import random
from unittest.mock import patch

import pytest
from tests.agents import current_modes, drawn_properties

GUARDS = ("majority", "available")
SINK_PROPERTIES = (
    {"can_lookup": False, "dedupe_window_s": math.inf, "dedupe_concurrent": True},
    {"can_lookup": True, "dedupe_window_s": math.inf},
    {"can_lookup": True},
    {"can_lookup": False, "dedupe_window_s": math.inf},
)
"""Each lets a replica settle a doubt without an operator."""


def pytest_configure(config):
    config.addinivalue_line("markers", "modes(guard, on_doubt): the modes of the agents that this test makes")
    config.addinivalue_line("markers", "draws_modes(but): the seed chooses the guard and the sink's properties")


def draw(seed, subject, choices):
    """Choose with a separate generator, so that the seed's other draws stay the same."""
    return random.Random(f"{seed}/{subject}").choice(choices)


def stays_unguarded(item):
    """Whether a case is a seed that the argument `but` of `draws_modes` lists."""
    mark = item.get_closest_marker("draws_modes")
    return mark is not None and item.callspec.params["seed"] in mark.kwargs.get("but", ())


def modes_of(item):
    """Return the modes that a test names. Its own mark overrides that of its file."""
    modes = {}
    for mark in item.iter_markers("modes"):
        modes = mark.kwargs | modes
    return modes


@pytest.fixture(autouse=True)
def agent_modes(request):
    item = request.node
    modes = {}
    properties = {}
    if stays_unguarded(item):
        modes = {"guard": "available"}
    elif item.get_closest_marker("draws_modes"):
        seed = item.callspec.params["seed"]
        modes = {"guard": draw(seed, "guard", GUARDS)}
        properties = draw(seed, "sink", SINK_PROPERTIES)
    with patch.dict(current_modes, modes | modes_of(item)), patch.dict(drawn_properties, properties):
        yield
