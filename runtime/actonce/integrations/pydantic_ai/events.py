"""What an agent run emits to the readers of its task's stream. Outside a task, nothing."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from typing import Any

from pydantic_ai import (
    AgentStreamEvent,
    ApprovalRequired,
    CallDeferred,
    ModelResponse,
    PartDeltaEvent,
    PartStartEvent,
    RunContext,
    SkipToolExecution,
    TextPart,
    TextPartDelta,
    ToolCallPart,
    ToolReturn,
    ToolReturnPart,
)

from actonce.integrations.events import (
    approval_event,
    as_private,
    bounded,
    emit,
    is_in_doubt,
    tool_call_event,
    tool_result_event,
)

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


def emit_tool_call(call: ToolCallPart, *, has_details: bool) -> None:
    """A tool begins to execute."""
    event = tool_call_event(call.tool_call_id, call.tool_name, call.args_as_json_str())
    emit(event if has_details else as_private(event))


def emit_tool_result(call: ToolCallPart, result: object, *, has_details: bool) -> None:
    """A tool has returned."""
    emit(tool_result_event(call.tool_call_id, call.tool_name, result_text(call, result) if has_details else None))


def result_text(call: ToolCallPart, result: object) -> str:
    """Return what the model is told, without the metadata of a `ToolReturn`."""
    content = result.return_value if isinstance(result, ToolReturn) else result
    return str(ToolReturnPart(call.tool_name, content).model_response_str())


def emit_tool_error(call: ToolCallPart, error: Exception, *, has_details: bool) -> None:
    """A tool has raised. That is no failure if the call goes on later, or a hook has given its result."""
    if isinstance(error, SkipToolExecution):
        emit_tool_result(call, error.result, has_details=has_details)
    elif not isinstance(error, ApprovalRequired | CallDeferred) and not is_in_doubt(error):
        emit(tool_result_event(call.tool_call_id, call.tool_name, str(error) if has_details else None, failed=True))


def emit_approval(call: ToolCallPart, signal: str) -> None:
    """The run waits for this signal."""
    emit(approval_event(signal, call.tool_call_id, call.tool_name, call.args_as_json_str()))
