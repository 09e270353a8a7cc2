"""What a streamed run sends to the readers of the task's stream."""

from __future__ import annotations

from typing import Any

from actonce.integrations.openai_agents.stream_records import TEXT_DELTA


def default_event(event: Any) -> dict[str, Any] | None:
    """The value to emit for one of the SDK's stream events, or None. Tools' arguments and results stay private."""
    if event.type == "raw_response_event":
        return {"type": "delta", "text": event.data.delta} if event.data.type == TEXT_DELTA else None
    if event.type == "agent_updated_stream_event":
        return {"type": "agent", "name": event.new_agent.name}
    if event.type == "run_item_stream_event" and event.name == "tool_called":
        return {"type": "tool_call", "id": _field(event.item, "call_id"), "name": _field(event.item, "name")}
    if event.type == "run_item_stream_event" and event.name == "tool_output":
        return {"type": "tool_result", "id": _field(event.item, "call_id")}
    return None


def _field(item: Any, name: str) -> Any:
    raw = item.raw_item
    return raw.get(name) if isinstance(raw, dict) else getattr(raw, name, None)
