"""Sends a request through a model of PydanticAI, which speaks its provider's own API.

A response goes back whole, with its signatures, only within its turn. Earlier turns go as texts and tool calls.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any

import pydantic_ai as ai
from pydantic_ai import exceptions as errors
from pydantic_ai.direct import model_request_stream
from pydantic_ai.models import Model, ModelRequestParameters

from actonce import Context
from actonce.engine.handler import adapter_api
from actonce.integrations.metering import Meter, WholeStreams, counts_of_last_call
from actonce.integrations.past_calls import NO_TEXT
from actonce.loop.endings import check_ending
from actonce.loop.history import HIDDEN_FILE, NATIVE, Exchange, parts_of, portable, size, with_text
from actonce.loop.members import members_of
from actonce.loop.model import Request, Send, time_of
from actonce.loop.native_errors import as_refusal
from actonce.loop.spares import Spares
from actonce.loop.stream import Message, report_usage


def sender(model: Model, silence_s: float | None) -> Send:
    """Return what sends the requests of one turn. `silence_s` is the `max_silence` of `run_turn`."""
    spares = Spares(model, silence_s) if len(members_of(model)) > 1 else None
    return partial(send, model, spares=spares)


async def send(
    model: Model,
    ctx: Context,
    request: Request,
    earlier: list[Message],
    current: Exchange,
    *,
    spares: Spares | None = None,
) -> Message:
    """Return the model's next message, as `Send` says. One with tool calls has the whole response under `NATIVE`."""
    current[-1] = with_text(current[-1], request.remark)
    cache_points = _cache_points(model) if adapter_api.is_turn(ctx, of_chat=False) else []
    new = ai.ModelRequest([ai.UserPromptPart([*_as_content(current[0]), *cache_points, time_of(ctx, request.zone)])])
    messages = [*_as_native(portable(earlier, "earlier")), new, *_as_native(current[1:])]
    chars = len(request.prompt) + size(earlier + current) if request.quota else 0

    async def ask(asked: Model) -> Message:
        async with Meter(request.quota, prompt_chars=chars, has_fallback=spares is not None) as meter:
            response = await _stream(ctx, asked, request, messages, spares)
            report_usage(ctx, meter, _answerer(model, spares).model_name, counts_of_last_call(response.usage))
        return _as_message(response)

    try:
        return await (ask(model) if spares is None else spares.ask(ctx, ask))
    except (errors.ModelAPIError, errors.FallbackExceptionGroup) as error:
        refusal = as_refusal(error)
        if spares is not None and spares.has_silent_member:
            refusal.wait_longer = spares.wait_longer
        raise refusal from error


def _answerer(model: Model, spares: Spares | None) -> Model:
    """Return the member that has answered the latest request."""
    if spares is None or spares.asked is None:
        return members_of(model)[0]
    return spares.asked.model


async def _stream(
    ctx: Context, model: Model, request: Request, messages: list[ai.ModelMessage], spares: Spares | None
) -> ai.ModelResponse:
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
                if spares is not None:
                    spares.heard()
                match event.part if isinstance(event, ai.PartStartEvent) else getattr(event, "delta", None):
                    case ai.TextPart(content=text) | ai.TextPartDelta(content_delta=text) if text:
                        ctx.emit(text)
                    case ai.ThinkingPart(content=text) | ai.ThinkingPartDelta(content_delta=text) if text:
                        ctx.emit({"type": "reasoning", "text": text})
    return stream.get()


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
    retentions = filter(None, (one.resolve_cache_retention(None) for one in members_of(model)))
    lifetimes = {"5m" if retention < timedelta(hours=1) else "1h" for retention in retentions}
    return [ai.CachePoint(ttl=lifetimes.pop())] if len(lifetimes) == 1 else []  # Anthropic refuses some mixtures
