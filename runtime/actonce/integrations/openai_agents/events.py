"""What a streamed run sends to the readers of the task's stream."""

from __future__ import annotations

from typing import Any

from actonce.integrations.events import emit, is_in_doubt, tool_call_event, tool_result_event
from actonce.integrations.openai_agents.scopes import Scope, current_scope
from actonce.integrations.openai_agents.stream_records import TEXT_DELTA


def default_event(event: Any, *, tool_details: bool = False) -> dict[str, Any] | None:
    """The value to emit for one of the SDK's stream events, or None.

    Args:
        tool_details: add the tools' arguments, results and error texts, which are otherwise private.
    """
    if event.type == "raw_response_event":
        return {"type": "delta", "text": event.data.delta} if event.data.type == TEXT_DELTA else None
    if event.type == "agent_updated_stream_event":
        return {"type": "agent", "name": event.new_agent.name}
    if event.type == "run_item_stream_event" and event.name == "tool_called":
        arguments = _field(event.item, "arguments") if tool_details else None
        return tool_call_event(_field(event.item, "call_id"), _field(event.item, "name"), arguments)
    if event.type == "run_item_stream_event" and event.name == "tool_output":
        result = _field(event.item, "output") if tool_details else None
        return tool_result_event(_field(event.item, "call_id"), None, result, failed=_has_failed(event.item))
    return None


class DefaultEvents:
    """Those of one run with `stream=True`."""

    def __init__(self, *, has_details: bool) -> None:
        self._has_details = has_details
        self._open_calls: list[str] = []

    def of(self, event: Any) -> dict[str, Any] | None:
        """As `default_event`."""
        value = default_event(event, tool_details=self._has_details)
        match value:
            case {"type": "tool_call", "id": str(call_id)}:
                self._open_calls.append(call_id)
            case {"type": "tool_result", "id": call_id} if call_id in self._open_calls:
                self._open_calls.remove(call_id)
        return value

    def end_open_calls(self, scope: Scope, error: Exception) -> None:
        """Emit the results that the SDK leaves out when an error ends its run."""
        for call_id in self._open_calls:
            failed = call_id not in scope.keys.succeeded
            if failed and is_in_doubt(error):
                continue
            emit(tool_result_event(call_id, None, str(error) if failed and self._has_details else None, failed=failed))


def _has_failed(item: Any) -> bool:
    """The SDK's item does not say whether its output is a result, or a message about an error or a rejection."""
    scope = current_scope()
    is_function = _field(item, "type") == "function_call_output"
    return scope is not None and is_function and _field(item, "call_id") not in scope.keys.succeeded


def _field(item: Any, name: str) -> Any:
    raw = item.raw_item
    return raw.get(name) if isinstance(raw, dict) else getattr(raw, name, None)
