"""Checks that the SDK still has the private code on which the adapter relies."""

from __future__ import annotations

import importlib
import inspect
from collections.abc import Iterator
from contextlib import suppress

import agents

TESTED_VERSION = "0.33"

_PARAMETERS = {
    "run_internal.turn_input._get_turn_model": ("agent",),
    "run_internal.model_turn._get_turn_model": ("agent",),
    "run_internal.model_turn.get_response_with_retry": ("get_response",),
    "run_internal.model_turn.stream_response_with_retry": ("get_stream",),
    "run_internal.tool_execution._invoke_function_tool_with_metadata": ("function_tool", "context", "arguments"),
    "tool.maybe_invoke_function_tool_failure_error_function": ("error",),
    "tool._FunctionToolInvocationResult": ("output", "is_sdk_generated_error", "status"),
    "tool.FunctionTool": ("_output_type_adapter",),
    "tool.run_sync_tool": (),
    "run.get_default_agent_runner": (),
    "run.set_default_agent_runner": ("runner",),
}
_USES = {
    "run_internal.turn_input": ("= _get_turn_model(",),
    "run_internal.model_turn": (
        "= _get_turn_model(",
        "await get_response_with_retry(",
        " stream_response_with_retry(",
        '"_agents_control"',
    ),
    "run_internal.tool_execution": ("await _invoke_function_tool_with_metadata(",),
    "tool": ("await maybe_invoke_function_tool_failure_error_function(", "await run_sync_tool("),
    "tool_context": ("._custom_data",),
}
"""A wrapper around a function that is no longer called would record nothing, and nobody would notice."""


def _changes() -> Iterator[str]:
    for path, expected in _PARAMETERS.items():
        module, _, name = path.rpartition(".")
        try:
            parameters = inspect.signature(getattr(importlib.import_module(f"agents.{module}"), name)).parameters
        except ImportError, AttributeError:
            yield f"agents.{path} is gone"
            continue
        if not any(one.kind is one.VAR_KEYWORD for one in parameters.values()):  # as a tracing library's wrapper has
            yield from (f"agents.{path} has no parameter {one!r}" for one in expected if one not in parameters)
    for module, uses in _USES.items():
        with suppress(OSError):  # installed without its source
            source = inspect.getsource(importlib.import_module(f"agents.{module}"))
            yield from (f"agents.{module} no longer has {use!r}" for use in uses if use not in source)


def check_sdk() -> None:
    """Raise `ImportError` if runs could not be recorded with the installed SDK."""
    change = next(_changes(), None)
    if change is not None:
        raise ImportError(
            f"Actonce cannot record the runs of openai-agents {agents.__version__}, because {change}: upgrade Actonce, "
            f"or run pip install 'openai-agents=={TESTED_VERSION}.*'"
        )
