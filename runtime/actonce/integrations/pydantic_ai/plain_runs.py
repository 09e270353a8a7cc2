"""Warns of an agent that runs in a task without `ActonceDurability`. No hook sees such a run, so `iter` is wrapped."""

from __future__ import annotations

from functools import wraps
from typing import Any

from pydantic_ai import Agent

from actonce import current_context
from actonce.integrations.pydantic_ai.capability import ActonceDurability
from actonce.integrations.warning import warn_once


def warn_of_plain_runs() -> None:
    """Call it once. Every method that runs an agent goes through `Agent.iter`."""
    agent_class: Any = Agent
    original = agent_class.iter

    @wraps(original)
    def checked(agent: Any, *args: Any, **options: Any) -> Any:
        context = current_context()
        if context is not None and not context.in_step and not _is_durable(agent, options.get("capabilities")):
            warn_once(
                f"the PydanticAI agent {agent.name!r} records nothing, so a retry or a failover repeats its model and "
                "tool calls: give it capabilities=[ActonceDurability()]"
            )
        return original(agent, *args, **options)

    agent_class.iter = checked


def _is_durable(agent: Any, added: Any) -> bool:
    is_added = any(isinstance(one, ActonceDurability) for one in added or ())
    return is_added or ActonceDurability.from_agent(agent) is not None
