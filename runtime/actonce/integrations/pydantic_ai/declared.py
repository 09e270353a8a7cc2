"""Refuses a PydanticAI tool that is declared neither as a read nor as an effect. See `integrations/declarations.py`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import wraps
from typing import Any

from pydantic_ai import RunContext
from pydantic_ai.toolsets import DynamicToolset

from actonce import current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.declarations import check_declared, needs_no_entry

_OWN_MODULES = ("pydantic_ai.capabilities", "pydantic_ai.common_tools")
_OWN_KINDS = ("tool-search", "capability-load")


def check_tools(tools: Mapping[str, Any], reads: Collection[str]) -> None:
    """Raise `ConfigError` unless each of these tools, which a toolset has listed by name, is declared."""
    unmarked = [name for name, tool in tools.items() if name not in reads and _needs_entry(tool)]
    check_declared(unmarked, reads, option_of="ActonceDurability(...)")


def declare_functions(tools: Mapping[str, Any]) -> None:
    """Say that the app keeps the functions of these tools for all its tasks."""
    for tool in tools.values():
        adapter_api.declare_tool(_function_of(_innermost(tool)))


def check_dynamic_toolsets(reads_of: Callable[[RunContext[Any]], Collection[str] | None]) -> None:
    """Have each dynamic toolset check its tools as it lists them. Call it once.

    It lists them inside a step, whose result holds only their definitions. So the run cannot see their marks.

    Args:
        reads_of: returns the `reads=` of a run, or None if that run is not durable.
    """
    cls: Any = DynamicToolset
    get_tools = cls.get_tools

    @wraps(get_tools)
    async def checking(toolset: Any, ctx: RunContext[Any]) -> Any:
        tools = await get_tools(toolset, ctx)
        if current_context() is not None and (reads := reads_of(ctx)) is not None:
            check_tools(tools, reads)
        return tools

    cls.get_tools = checking


def _needs_entry(tool: Any) -> bool:
    definition = tool.tool_def
    runs_no_tool_here = definition.kind in ("output", "external")
    is_handlers_code = definition.durable is False  # which the program has declared to run in every replay
    if runs_no_tool_here or is_handlers_code or definition.tool_kind in _OWN_KINDS:
        return False
    tool = _innermost(tool)
    if hasattr(tool, "discovered_fingerprint"):  # its dynamic toolset has checked it
        return False
    return not needs_no_entry(_function_of(tool), _OWN_MODULES)


def _innermost(tool: Any) -> Any:
    """A combined toolset wraps the tools of its parts."""
    while hasattr(tool, "source_tool"):
        tool = tool.source_tool
    return tool


def _function_of(tool: Any) -> object:
    schema = getattr(getattr(tool, "call_func", None), "__self__", None)
    return getattr(schema, "function", None)
