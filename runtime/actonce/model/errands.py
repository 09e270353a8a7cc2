"""The built-in task that does something in another cell once that can take it: see `features/cells/errands.py`."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from actonce.model.agent import Agent, TaskSpec

ERRAND: Final = "actonce.errand"
"""The kind of task. It also begins the ids of the stand-in conversations whose turns they are."""


def is_errand(name: str) -> bool:
    """For the id of a task or of a conversation."""
    return name.startswith(f"{ERRAND}/")


async def _no_handler(ctx: object, payload: object) -> None:
    raise NotImplementedError("the engine runs errands itself")


def with_errands(agent: Agent) -> Agent:
    """The agent as a replica of a cell runs it."""
    spec = TaskSpec(kind=ERRAND, handler=_no_handler, retries=3, timeout_s=30.0)
    return replace(agent, tasks=agent.tasks | {ERRAND: spec})
