"""Refuses an SDK tool that is declared neither as a read nor as an effect. See `integrations/declarations.py`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from agents import FunctionTool, Handoff

from actonce.integrations.declarations import check_declared, needs_no_entry
from actonce.integrations.openai_agents.scopes import Scope
from actonce.integrations.openai_agents.tools import is_container

_OWN_MODULES = ("agents.sandbox.capabilities.skills", "agents.sandbox.capabilities.tools.view_image")
"""The shell of a sandbox is not among these, because its commands act."""


def check_offered(scope: Scope, agent: Any, offered: list[Any]) -> None:
    """Raise `ConfigError` unless each tool that a model is offered is declared.

    That includes the tools of the agents that it can reach, so that a rare handoff is not the first to show the error.
    """
    tools = [*offered, *_reachable_tools(scope, agent, set())]
    unmarked = [tool.name for tool in tools if tool.name not in scope.effects and _needs_entry(tool)]
    check_declared(unmarked, scope.reads, option_of="run(...)", cure=", or name it in effects=")


def _reachable_tools(scope: Scope, agent: Any, seen: set[int]) -> Iterator[Any]:
    if agent is None or id(agent) in seen:
        return
    seen.add(id(agent))
    for tool in vars(agent).get("tools", ()):  # Lazy tools are missing until their agent runs, and are checked then.
        yield tool
        if isinstance(tool, FunctionTool) and tool.name not in scope.effects:  # an effect covers the agent that it runs
            yield from _reachable_tools(scope, tool._agent_instance, seen)
    for target in agent.handoffs:
        if isinstance(target, Handoff):  # one that the program has built by hand does not know its agent
            target = target._agent_ref and target._agent_ref()
        yield from _reachable_tools(scope, target, seen)


def _needs_entry(tool: Any) -> bool:
    """The provider runs a hosted tool, and a container runs as the handler's own code."""
    if not isinstance(tool, FunctionTool) or is_container(tool):
        return False
    return not needs_no_entry(getattr(tool, "__wrapped__", tool), _OWN_MODULES)
