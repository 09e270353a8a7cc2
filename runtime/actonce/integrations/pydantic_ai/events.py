"""What an agent run emits to the readers of its task's stream. Outside a task, nothing."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from typing import Any

from pydantic_ai import (
    AgentStreamEvent,
    ModelResponse,
    PartDeltaEvent,
    PartStartEvent,
    RunContext,
    TextPart,
    TextPartDelta,
    ToolCallPart,
)

from actonce.integrations.events import approval_event, bounded, emit, tool_call_event, tool_result_event

EventHandler = Callable[[RunContext[Any], AsyncIterable[AgentStreamEvent]], Awaitable[None]]


def emitting_deltas(handler: EventHandler | None) -> EventHandler:
    """An event stream handler that emits the model's text, and passes all events on to the user's `handler`."""

    async def handle(run: RunContext[Any], stream: AsyncIterable[AgentStreamEvent]) -> None:
        tapped = _tap(stream)
        if handler is not None:
            await handler(run, tapped)
        async for _ in tapped:
            pass

    return handle


async def _tap(stream: AsyncIterable[AgentStreamEvent]) -> AsyncIterator[AgentStreamEvent]:
    async for event in stream:
        if text := _new_text(event):
            emit({"type": "delta", "text": text})
        yield event


def _new_text(event: AgentStreamEvent) -> str:
    if isinstance(event, PartStartEvent) and isinstance(event.part, TextPart):
        return str(event.part.content)
    if isinstance(event, PartDeltaEvent) and isinstance(event.delta, TextPartDelta):
        return str(event.delta.content_delta)
    return ""


def emit_response(response: ModelResponse) -> None:
    """The whole text of a response. A replay on another replica has no deltas, and emits only this."""
    if response.text:
        emit({"type": "message", **bounded("text", response.text)})


def emit_tool_call(call: ToolCallPart) -> None:
    """A tool begins to execute."""
    emit(tool_call_event(call.tool_call_id, call.tool_name, call.args_as_json_str()))


def emit_tool_result(call: ToolCallPart) -> None:
    """A tool has returned."""
    emit(tool_result_event(call.tool_call_id, call.tool_name))


def emit_approval(call: ToolCallPart, signal: str) -> None:
    """The run waits for this signal."""
    emit(approval_event(signal, call.tool_call_id, call.tool_name, call.args_as_json_str()))
