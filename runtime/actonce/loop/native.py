"""Sends a request through a model of PydanticAI, which speaks its provider's own API.

A response goes back whole, with its signatures, only within its turn. Earlier turns go as texts and tool calls.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from typing import Any

import pydantic_ai as ai
from pydantic_ai import exceptions as errors
from pydantic_ai.direct import model_request_stream
from pydantic_ai.models import Model, ModelRequestParameters
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel

from actonce import Context, is_outage
from actonce.integrations.metering import Meter, WholeStreams
from actonce.integrations.past_calls import NO_TEXT
from actonce.loop import notices
from actonce.loop.endings import check_ending
from actonce.loop.history import HIDDEN_FILE, NATIVE, Exchange, parts_of, portable, size, with_text
from actonce.loop.model import Request, time_of
from actonce.loop.refusals import Refused, notice_for
from actonce.loop.stream import Message

OUTAGES = (
    errors.ModelConnectionError,
    errors.ModelRateLimitError,
    errors.ModelRequestTimeout,
    errors.ModelUnavailableError,
)


async def send(model: Model, ctx: Context, request: Request, earlier: list[Message], current: Exchange) -> Message:
    """Return the model's next message, as `Send` says. One with tool calls has the whole response under `NATIVE`."""
    current[-1] = with_text(current[-1], request.remark)
    cache_points = _cache_points(model) if ctx._is_turn(of_chat=False) else []
    new = ai.ModelRequest([ai.UserPromptPart([*_as_content(current[0]), *cache_points, time_of(ctx, request.zone)])])
    messages = [*_as_native(portable(earlier, "earlier")), new, *_as_native(current[1:])]
    chars = len(request.prompt) + size(earlier + current) if request.quota else 0
    try:
        async with Meter(request.quota, prompt_chars=chars, has_fallback=len(_members(model)) > 1) as meter:
            response = await _stream(ctx, model, request, messages)
            meter.used(input_tokens=response.usage.input_tokens, output_tokens=response.usage.output_tokens)
    except (errors.ModelAPIError, errors.FallbackExceptionGroup) as error:
        raise _as_refusal(error) from error
    return _as_message(response)


async def _stream(ctx: Context, model: Model, request: Request, messages: list[ai.ModelMessage]) -> ai.ModelResponse:
    tools = [
        ai.ToolDefinition(name=one["name"], description=one["description"], parameters_json_schema=one["parameters"])
        for one in (tool["function"] for tool in request.tools)
    ]
    instructions = [ai.InstructionPart(request.prompt)] if request.prompt else None
    # Unlike the setting `tool_choice`, this forces a call only where the model can do that and still think.
    forces_call = bool(tools) and request.may_call and request.must_call
    parameters = ModelRequestParameters(
        function_tools=tools, instruction_parts=instructions, allow_text_output=not forces_call
    )
    settings = {"tool_choice": "none"} if tools and not request.may_call else None
    with WholeStreams():
        opening = model_request_stream(model, messages, model_settings=settings, model_request_parameters=parameters)
        async with opening as stream:
            async for event in stream:
                match event.part if isinstance(event, ai.PartStartEvent) else getattr(event, "delta", None):
                    case ai.TextPart(content=text) | ai.TextPartDelta(content_delta=text) if text:
                        ctx.emit(text)
                    case ai.ThinkingPart(content=text) | ai.ThinkingPartDelta(content_delta=text) if text:
                        ctx.emit({"type": "reasoning", "text": text})
    return stream.get()


def _as_refusal(error: Exception) -> Refused:
    """Judge an error. With a fallback, the turn waits unless all models refuse."""
    if isinstance(error, ExceptionGroup):
        members = list(map(_as_refusal, error.exceptions))
        found = {one.notice for one in members if one.notice}
        if passing := [one.error for one in members if one.notice is None]:
            return Refused(max(passing, key=is_outage), None, is_by_some=notices.REFUSED in found)
        return Refused(error, min(found, key=[notices.TOO_LONG, notices.REFUSED, notices.NOT_SET_UP].index))
    if isinstance(error, errors.ModelQuotaExceededError):  # which may look like a rate limit
        return Refused(error, notices.NOT_SET_UP)
    notice = notice_for(error)
    if is_outage(error) or notice in (notices.TOO_LONG, notices.NOT_SET_UP):
        return Refused(error, notice)
    if isinstance(error, OUTAGES):  # without an HTTP status
        return Refused(ConnectionError(str(error)), None)
    if isinstance(error, errors.ModelContextWindowExceededError):
        return Refused(error, notices.TOO_LONG)
    return Refused(error, notices.REFUSED if isinstance(error, errors.ModelRequestRejectedError) else notice)


def _as_message(response: ai.ModelResponse) -> Message:
    """Judge how the response has ended. PydanticAI's direct API raises nothing for half an answer."""
    text = response.text or ""
    check_ending(str((response.provider_details or {}).get("finish_reason")), text)  # the provider's word says more
    check_ending(response.finish_reason or "", text)
    if response.state != "complete":
        raise ConnectionError(f"the model's stream broke off, in the state {response.state!r}")
    if not response.tool_calls:
        return {"role": "assistant", "content": text}
    whole = ai.ModelMessagesTypeAdapter.dump_json([response]).decode()
    return {"role": "assistant", "content": text, "tool_calls": list(map(_as_call, response.tool_calls)), NATIVE: whole}


def _as_call(part: ai.ToolCallPart) -> dict[str, Any]:
    function = {"name": part.tool_name, "arguments": part.args_as_json_str()}
    return {"id": part.tool_call_id, "type": "function", "function": function}


def _as_native(messages: list[Message]) -> Iterator[ai.ModelMessage]:
    rest = iter(messages)
    for message in rest:
        if message["role"] == "user":
            yield ai.ModelRequest([ai.UserPromptPart(_as_content(message))])
            continue
        response = _as_response(message)
        yield response
        answered = zip(response.tool_calls, rest, strict=False)
        if results := [ai.ToolReturnPart(call.tool_name, one["content"], call.tool_call_id) for call, one in answered]:
            yield ai.ModelRequest(results)


def _as_response(message: Message) -> ai.ModelResponse:
    if NATIVE in message:
        return ai.ModelMessagesTypeAdapter.validate_json(message[NATIVE])[0]
    made = message.get("tool_calls") or ()
    calls = [ai.ToolCallPart(one["function"]["name"], one["function"]["arguments"], one["id"]) for one in made]
    return ai.ModelResponse([ai.TextPart(message["content"]), *calls] if message["content"].strip() else calls)


def _as_content(message: Message) -> list[Any]:
    return list(map(_as_part, parts_of(message)))


def _as_part(part: Message) -> Any:
    with suppress(KeyError, ValueError):
        return ai.BinaryContent.from_data_uri(part["image_url"]["url"])
    text = part.get("text", HIDDEN_FILE["text"])
    return text if text.strip() else NO_TEXT


def _cache_points(model: Model) -> list[ai.CachePoint]:
    """Mark where the next turn's request will differ, which lacks this one's time, if the settings ask for a cache."""
    retentions = filter(None, (one.resolve_cache_retention(None) for one in _members(model)))
    lifetimes = {"5m" if retention < timedelta(hours=1) else "1h" for retention in retentions}
    return [ai.CachePoint(ttl=lifetimes.pop())] if len(lifetimes) == 1 else []  # Anthropic refuses some mixtures


def _members(model: Model) -> list[Model]:
    if isinstance(model, FallbackModel):
        return [member for one in model.models for member in _members(one)]
    return _members(model.wrapped) if isinstance(model, WrapperModel) else [model]
