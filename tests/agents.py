"""The factory of the tests' agents. tests/README.md describes its use."""

from functools import wraps
from unittest.mock import patch

from actonce import Agent

DEFAULT_MODES = {"guard": "majority", "on_doubt": "pause"}

# `plugins/modes.py` sets these two for each test.
current_modes = dict(DEFAULT_MODES)
drawn_properties = {}


def new_agent(name, *, guard=None, **options):
    """Return an agent with the default options, unless the arguments or the running test name other modes."""
    options["guard"] = guard or current_modes["guard"]
    return Agent(name, **(current_modes | options))


def in_modes(**modes):
    """Decorate an async scenario whose subject is another mode, so that each test which runs it gets that mode."""

    def decorate(scenario):
        @wraps(scenario)
        async def run_in_modes(*arguments, **options):
            with patch.dict(current_modes, modes):
                return await scenario(*arguments, **options)

        return run_in_modes

    return decorate


def races_allowed():
    """Return a block in which any task may pop and overwrite shared memory, as one that 0.9.0 has begun still may."""
    # It is patched by name, because replicas of 0.9.0 import this file too, and lack that module.
    return patch("actonce.features.memory.races.Races._check", lambda *_, **__: None)


def with_drawn_properties(sink):
    """Give a simulated sink the properties that the running test has drawn from its seed, if any, and return it."""
    vars(sink).update(drawn_properties)
    return sink
