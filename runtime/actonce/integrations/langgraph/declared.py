"""Refuses a LangChain tool that is declared neither as a read nor as an effect. See `integrations/declarations.py`.

`durable` checks the tools of each `ToolNode` that it can see. But a node may also call a tool itself, a middleware may
add one, and a tool may run another agent. So every tool is checked again as it is about to run.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from langchain_core.tools import BaseTool

from actonce import ConfigError, current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.declarations import check_declared, needs_no_entry
from actonce.integrations.langgraph.run import Run, current_run

_OWN_MODULES = (
    "langchain.agents.middleware.file_search",
    "langchain.agents.middleware.todo",
    "langchain.agents.middleware.tool_search",
    "deepagents",
    "langgraph_supervisor",
    "langgraph_swarm",
)
"""LangChain's shell and its MCP tools are not among these, because they act outside the graph."""

is_in_tool: ContextVar[bool] = ContextVar("actonce_langgraph_is_in_tool", default=False)
"""Whether a tool of a durable run is running here, also one that a node calls itself."""


def check_tools(tools: Iterable[BaseTool], reads: Collection[str]) -> None:
    """Raise `ConfigError` unless each of these tools is declared."""
    unmarked = [tool.name for tool in tools if tool.name not in reads and not _is_marked_or_own(tool)]
    check_declared(unmarked, reads, option_of="durable(...)")


def declare_functions(nodes_and_tools: Iterable[object]) -> None:
    """Say that the app keeps their functions for all its tasks, unless a task is building this graph."""
    if current_context() is None:
        for one in nodes_and_tools:
            for name in ("func", "afunc", "coroutine"):
                # A wrapper such as `with_fallbacks` may raise any error for an attribute that it forwards.
                adapter_api.declare_tool(vars(one).get(name))


def check_in_run(run: Run, tools: Iterable[BaseTool]) -> None:
    """As `check_tools`. The run keeps the error, because a `ToolNode` or a middleware may turn it into a message."""
    try:
        check_tools(tools, run.reads)
    except ConfigError as error:
        run.undeclared = error
        raise


@functools.cache
def check_tool_calls() -> None:
    """Have every tool check that it is declared, before it runs in a durable run. Elsewhere it works as before."""
    cls: Any = BaseTool
    cls.run = _checking(cls.run)
    cls.arun = _checking_async(cls.arun)


def _checking(run_tool: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(run_tool)
    def checking(tool: BaseTool, /, *args: Any, **kwargs: Any) -> Any:
        with _running(tool):
            return run_tool(tool, *args, **kwargs)

    return checking


def _checking_async(run_tool: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(run_tool)
    async def checking(tool: BaseTool, /, *args: Any, **kwargs: Any) -> Any:
        with _running(tool):
            return await run_tool(tool, *args, **kwargs)

    return checking


@contextmanager
def _running(tool: BaseTool) -> Iterator[None]:
    if run := current_run():
        check_in_run(run, [tool])
    token = is_in_tool.set(run is not None)
    try:
        yield
    finally:
        is_in_tool.reset(token)


def _is_marked_or_own(tool: Any) -> bool:
    """A tool may have a sync and an async function. Either may be called, so a mark on only one is not enough."""
    functions = [function for name in ("func", "coroutine") if (function := getattr(tool, name, None))]
    if not functions:  # a subclass of `BaseTool`, whose inherited `_arun` calls its `_run`
        has_own_arun = type(tool)._arun is not BaseTool._arun
        functions = [getattr(tool, name) for name in (("_run", "_arun") if has_own_arun else ("_run",))]
    return all(needs_no_entry(function, _OWN_MODULES) for function in functions)
