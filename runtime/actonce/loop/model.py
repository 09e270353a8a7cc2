"""Sends a request to an OpenAI-compatible model, and judges its provider's errors."""

import logging
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cache
from typing import Any
from zoneinfo import ZoneInfo, available_timezones

from openai import APIError, AsyncOpenAI, AsyncStream

from actonce import Context, NonRetryable, QuotaSpent, is_outage
from actonce.integrations.metering import Meter
from actonce.loop import notices
from actonce.loop.history import Exchange, History, size, without_photos
from actonce.loop.stream import Message, read_stream
from actonce.loop.tools import sent_at

StandIn = Callable[[Context, list[Message]], Awaitable[Message]]

TOO_LONG = re.compile(r"context[ _](length|size|window)|is too long|too large|input token count|maximum (model|prompt)")
NO_CREDIT = re.compile(r"insufficient_quota|credit balance is too low")  # OpenAI's 429, and Anthropic's 400
REFUSES_PHOTOS = (400, 404, 413, 415, 422)  # servers differ in how they say that a model reads only text
READS_ONLY_TEXT = re.compile(r"image input")  # the 500 of llama.cpp and Ollama. Any other 500 is an outage.

log = logging.getLogger("actonce.handlers")


@dataclass(frozen=True, slots=True, kw_only=True)
class Model:
    """What all requests of a turn have in common."""

    client: AsyncOpenAI | StandIn
    name: str
    prompt: str
    tools: list[dict[str, Any]]
    quota: str | None


async def ask_model(ctx: Context, model: Model, history: History, turn: list[Message], *, may_call: bool) -> Message:
    """Return the model's next message in this turn, or a notice in its place. Call it in a step."""
    exchanges = history.latest_exchanges()
    if not exchanges:
        return _notice(notices.TOO_LONG, turn)
    exchanges[-1] += turn
    options: dict[str, Any] = {"tools": model.tools} if model.tools else {}
    if model.tools and not may_call:
        options["tool_choice"] = "none"
    try:
        if isinstance(model.client, AsyncOpenAI):
            exchanges[-1][0] = _with_time(ctx, exchanges[-1][0], history.zone)
            said = await _complete(ctx, model.client, model, exchanges, options)
        else:
            said = await model.client(ctx, [one for each in exchanges for one in each])
            said = {"role": "assistant", **said, "content": said.get("content") or ""}
    except QuotaSpent as error:
        return _notice(f"*{error}*", turn)
    except APIError as error:
        if _is_too_long(error):
            return _notice(notices.TOO_LONG, turn)
        if reason := _lasting_refusal(error):
            ctx.emit({"type": "message", "text": _notice(reason, turn)["content"]})
            raise NonRetryable(str(error)) from error  # a dead letter, which the operator sees
        raise  # the turn waits for the provider, as its `retry_for` says
    if said.get("tool_calls") and not may_call:  # some servers ignore tool_choice
        return _notice(notices.UNFINISHED, turn)
    return _notice(notices.EMPTY, turn) if said["content"] == notices.EMPTY else said


async def _complete(
    ctx: Context, client: AsyncOpenAI, model: Model, exchanges: list[Exchange], options: dict[str, Any]
) -> Message:
    """Send the request. If it is refused, send another only if a change may help."""
    counts_tokens = model.quota is not None and ctx.quota_limits(model.quota).keys() != {"requests"}
    while True:
        messages = [{"role": "system", "content": model.prompt}, *(one for each in exchanges for one in each)]
        try:
            async with Meter(model.quota, prompt_chars=size(messages) if counts_tokens else 0):
                chunks = await _request(client, {"model": model.name, "messages": messages, "stream": True, **options})
            async with chunks:
                return await read_stream(ctx, chunks)
        except APIError as error:
            amended = _amend(exchanges, error)
            if amended == exchanges:
                raise
            log.warning("the model refused a request, which is amended: %s", error)
            exchanges = amended


async def _request(client: AsyncOpenAI, body: dict[str, Any]) -> AsyncStream[object]:
    """Send and receive plain dicts. `chat.completions.create` would spend CPU time on each message and chunk."""
    return await client.post(
        "/chat/completions", body=body, cast_to=object, stream=True, stream_cls=AsyncStream[object]
    )


def _amend(exchanges: list[Exchange], error: APIError) -> list[Exchange]:
    """Return the exchanges with the first change that may cure this error, or as they are."""
    if _is_too_long(error) and len(exchanges) > 1:
        sizes = [size(exchange) for exchange in exchanges]
        start = next((index for index in range(len(sizes)) if sum(sizes[index:]) <= sum(sizes) / 2), -1)
        return exchanges[start:]
    if "reasoning_content" in error.message:  # DeepSeek needs it in every answer, also in a reminder
        return [[_with_reasoning(one) for one in exchange] for exchange in exchanges]
    status = getattr(error, "status_code", None)
    if status in REFUSES_PHOTOS or (status == 500 and _says(error, READS_ONLY_TEXT)):
        return [[without_photos(one) for one in exchange] for exchange in exchanges]
    return exchanges


def _with_reasoning(message: Message) -> Message:
    return {"reasoning_content": "", **message} if message["role"] == "assistant" else message


def _is_too_long(error: APIError) -> bool:
    return getattr(error, "status_code", None) == 413 or _says(error, TOO_LONG)


def _says(error: APIError, pattern: re.Pattern[str]) -> bool:
    """Search the error's text, since providers have no common codes."""
    return pattern.search(f"{error.code} {error.message}".lower()) is not None


def _lasting_refusal(error: APIError) -> str | None:
    """Return the notice for an error that no retry can cure."""
    if is_outage(error):
        return None
    status = getattr(error, "status_code", None)
    if status in (401, 402, 404, 429) or _says(error, NO_CREDIT):
        return notices.NOT_SET_UP
    return None if status in (None, 409) else notices.REFUSED  # a broken stream or a conflict gets a few retries


def _notice(text: str, turn: list[Message]) -> Message:
    """Make an answer of a notice. After tool calls, the user must not think that nothing has happened."""
    return {"role": "assistant", "content": f"{notices.TOOLS_RAN} {text}" if turn else text}


def _with_time(ctx: Context, message: Message, zone: str) -> Message:
    """Add its time to the newest message. In the prompt, the time would keep providers from caching anything."""
    sent = sent_at(ctx).astimezone(ZoneInfo(zone if zone in _zones() else "UTC"))  # a page may send anything
    time = f"(Sent on {sent:%A, %Y-%m-%d %H:%M} in the zone {sent.tzinfo}, UTC{sent:%z}.)"
    if isinstance(message["content"], str):
        return {**message, "content": f"{message['content']}\n\n{time}"}
    return {**message, "content": [*message["content"], {"type": "text", "text": time}]}


_zones = cache(available_timezones)
