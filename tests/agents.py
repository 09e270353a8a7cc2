"""The factory of the tests' agents."""

from actonce import Agent

README_MODES = {"guard": "majority", "replay": "exact", "on_doubt": "pause"}
OLDER_MODES = {"guard": "available", "replay": "lenient", "on_doubt": None}


def new_agent(name, **options):
    """Return an agent that is guarded, exact and pausing, unless `options` names another mode."""
    return Agent(name, **(README_MODES | options))
