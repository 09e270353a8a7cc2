"""Shows PydanticAI's model requests and tool calls in the dashboard."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from pydantic_ai import ModelMessage, ModelResponse

from actonce import Observation
from actonce.integrations.metering import UNKNOWN_MODEL, counts_of_last_call
from actonce.integrations.pydantic_ai.keys import running_context

_ROLES = {"system-prompt": "system", "user-prompt": "user", "tool-return": "tool", "retry-prompt": "retry"}


def observe(params: Any) -> Observation:
    """The block around a durable operation with these parameters."""
    if hasattr(params, "tool_args"):
        return running_context().observe("tool", params.tool_args)
    if hasattr(params, "messages"):
        return running_context().observe("model", partial(_request, params))
    return Observation()


def report_usage(observation: Observation, params: Any, result: Any) -> None:
    """State the tokens of the model's response in the serialized result of an operation, if there is one."""
    if hasattr(params, "messages") and isinstance(result, dict):
        response = result.get("response", result)  # a stream's may be wrapped
        if isinstance(response, dict):  # only the response tells which member of a `FallbackModel` has answered
            model = response.get("model_name") or UNKNOWN_MODEL
            sent, cached, received = counts_of_last_call(response.get("usage"))
            observation.used(input_tokens=sent, cached_tokens=cached, output_tokens=received, model=model)


def _request(params: Any) -> dict[str, Any]:
    options = params.model_request_parameters
    return {
        "messages": list(_messages(params.messages)),
        "tools": [tool.name for tool in (*options.function_tools, *options.output_tools)],
    }


def _messages(messages: list[ModelMessage]) -> Iterator[dict[str, Any]]:
    if instructions := getattr(messages[-1], "instructions", None):
        yield {"role": "system", "content": instructions}
    for message in messages:
        for part in message.parts:
            role = "assistant" if isinstance(message, ModelResponse) else _ROLES.get(part.part_kind, part.part_kind)
            details = {name: value for name in ("tool_name", "args") if (value := getattr(part, name, None))}
            yield {"role": role, "content": getattr(part, "content", None), **details}
