"""The model requests and tool calls of an agent that runs inside a tool, as substeps of that tool.

The tool may do other work when it is called again, so a call is known by all that led to it, and not by its position.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any

from pydantic import ConfigDict, TypeAdapter
from pydantic_ai import FunctionToolset, RunContext

from actonce.integrations.pydantic_ai.keys import current_attempt, digest
from actonce.integrations.pydantic_ai.loops import bound_to_this_loop, on_handler_loop
from actonce.integrations.pydantic_ai.observed import observe, report_usage
from actonce.integrations.pydantic_ai.state import ToolChanges, deps_of
from actonce.integrations.twins import state_of, traits_of

_ANY = TypeAdapter[Any](Any, config=ConfigDict(ser_json_bytes="base64"))
_PART_FIELDS = ("content", "tool_name", "args")


async def run_substep(
    name: str,
    body: Callable[[], Awaitable[Any]],
    *,
    outer_call: str,
    run: RunContext[Any],
    params: Any,
    changes: ToolChanges | None,
) -> Any:
    """The recorded result of this call, or else that of `body`. A tool that changes what it is given is not skipped."""
    place = digest([outer_call, name, _input_of(run, params)])
    key = f"{place}.{current_attempt().next_number('substep', place)}"
    function = _function_of(params)
    live = []

    async def call() -> str | None:
        before = state_of(run.deps, function)
        snapshot = deps_of(run).watch.snapshot()
        with observe(params) as observation:
            live.append(await body())
            report_usage(observation, params, live[0])
        if snapshot.changes() or (changes is not None and changes.notes):
            return None
        return json.dumps(live[0]) if state_of(run.deps, function) == before else None

    bound = bound_to_this_loop(call)
    text = await on_handler_loop(lambda ctx: ctx.substep(key, bound))
    return live[0] if live else json.loads(text)


def _input_of(run: RunContext[Any], params: Any) -> object:
    messages = getattr(params, "messages", run.messages)
    parts = [[getattr(part, field, None) for field in _PART_FIELDS] for message in messages for part in message.parts]
    instructions = [getattr(message, "instructions", None) for message in messages]
    options = [getattr(params, field, None) for field in ("tool_args", "model_settings", "model_request_parameters")]
    data = _ANY.dump_json([parts, instructions, options], fallback=lambda value: type(value).__name__)
    return [data, run.tool_call_id, traits_of(run.deps)]


def _function_of(params: Any) -> object:
    """That of a function tool; None for any other call."""
    toolset: Any = getattr(getattr(params, "tool", None), "toolset", None)
    tool = toolset.tools.get(params.name) if isinstance(toolset, FunctionToolset) else None
    return None if tool is None else tool.function
