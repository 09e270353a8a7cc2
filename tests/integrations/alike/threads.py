"""A fixture for the tests that run LangChain's agent on a simulated mesh."""

import pytest

from actonce.sim.loop import VirtualLoop


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    """LangChain's agent hands short functions to threads, which a simulated mesh does not have."""

    async def call_here(loop, executor, function, *args):
        return function(*args)

    monkeypatch.setattr(VirtualLoop, "run_in_executor", call_here)
