"""A tool call as a step."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, TypeVar

from agents import ApplyPatchTool, ComputerTool, CustomTool, FunctionTool, LocalShellTool, ShellTool
from agents.tool import _FunctionToolInvocationResult as Invocation

from actonce import ConfigError, Step
from actonce.integrations.effects import effect, is_effect, tool_call
from actonce.integrations.openai_agents.run_context import snapshot
from actonce.integrations.openai_agents.scopes import Scope, entered
from actonce.integrations.openai_agents.tool_outputs import dump_output, load_output
from actonce.integrations.openai_agents.values import to_text

_Tool = TypeVar("_Tool")
_UNRECORDED = "_actonce_unrecorded"


def unrecorded(tool: _Tool) -> _Tool:
    """Run this tool as part of the handler, not as a step. Put it above `@function_tool`.

    It runs again in every replay. In return it can make steps, wait, write to memory, and run other agents durably.

    Raises:
        ConfigError: the marker is not on a `FunctionTool`.
    """
    if not isinstance(tool, FunctionTool):
        raise ConfigError(f"@unrecorded needs a FunctionTool, not {type(tool).__name__}: put it above @function_tool")
    setattr(tool, _UNRECORDED, True)
    marked: _Tool = tool
    return marked


def check_tools(agent: Any) -> None:
    """Refuse the tools that act on this machine and that the SDK does not call as functions."""
    for tool in agent.tools:
        is_local_shell = isinstance(tool, ShellTool) and tool.executor is not None
        if is_local_shell or isinstance(tool, ApplyPatchTool | ComputerTool | CustomTool | LocalShellTool):
            raise ConfigError(
                f"agent {agent.name!r} has a {type(tool).__name__}, whose calls cannot be recorded and would repeat "
                "after a takeover: offer it as a @function_tool with @effect"
            )


async def recorded_invocation(
    scope: Scope, invoke: Callable[[], Awaitable[Any]], *, tool: Any, tool_context: Any, arguments: str
) -> Any:
    """The recorded outcome of a tool call, or else that of `invoke()`, which includes the tool's error handling."""
    keys = scope.keys.tool_call(call_id=tool_context.tool_call_id, name=tool.qualified_name, arguments=arguments)
    is_listed = tool.name in scope.effects
    if scope.recording_tool is not None and (is_listed or is_effect(getattr(tool, "__wrapped__", None))):
        raise ConfigError(
            f"tool {scope.recording_tool!r} runs an agent that calls the effect {tool.name!r}, which could repeat "
            f"after a takeover: mark {scope.recording_tool!r} with @unrecorded, or use Agent.as_tool"
        )
    is_container = tool._is_agent_tool or getattr(tool, _UNRECORDED, False)
    if scope.recording_tool is not None or (is_container and not is_listed):
        with entered(replace(scope, keys=keys, is_reserved=tool._is_agent_tool)), tool_call(keys.key):
            return await invoke()

    async def call_tool() -> str:
        before = snapshot(tool_context.context)
        with entered(replace(scope, keys=keys, recording_tool=tool.name)):
            invocation = await invoke()
        return to_text(
            {
                "output": dump_output(invocation.output, tool=tool, call=tool_context.tool_call),
                "is_error": invocation.is_sdk_generated_error,
                "context": scope.changes.since(before, tool_context.context),
                "custom_data": tool_context._custom_data,
            }
        )

    with tool_call(keys.key):
        function = effect(name=tool.name)(call_tool) if is_listed else call_tool
        text = await scope.context.step(Step(f"tool {tool.name}", key=keys.key, returns=str | None), function)
    if text is None:  # an operator has resolved the effect's doubt
        return Invocation("The call was made, but its result is unknown.", is_sdk_generated_error=True)
    record = json.loads(text)
    scope.changes.apply(record["context"], tool_context.context)
    tool_context._custom_data = record["custom_data"]
    return Invocation(load_output(record["output"], tool=tool), is_sdk_generated_error=record["is_error"])
