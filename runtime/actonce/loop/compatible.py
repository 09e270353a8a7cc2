"""Sends a request to a server with OpenAI's chat completions."""

from collections.abc import Mapping
from typing import Any
from weakref import WeakKeyDictionary

from openai import APIError, APIStatusError, AsyncOpenAI, AsyncStream

from actonce import Context
from actonce.integrations.metering import Meter
from actonce.loop import notices
from actonce.loop.endings import BadCall
from actonce.loop.history import Exchange, size, with_text
from actonce.loop.model import Request, time_of
from actonce.loop.refusals import Refused, notice_for
from actonce.loop.stream import Message, read_stream

_takes_options: WeakKeyDictionary[AsyncOpenAI, dict[str, bool]] = WeakKeyDictionary()
"""By client and model, whether the server has taken `stream_options`, or has refused that field by its name."""


async def send(
    client: AsyncOpenAI,
    fields: Mapping[str, Any],
    ctx: Context,
    request: Request,
    earlier: list[Message],
    current: Exchange,
) -> Message:
    """Return the model's next message, as `Send` says. `fields` holds the model's name and the program's own fields."""
    current[0] = with_text(current[0], time_of(ctx, request.zone))
    current[-1] = with_text(current[-1], request.remark)
    messages = [{"role": "system", "content": request.prompt}, *earlier, *current]
    body = {**fields, "messages": messages, "stream": True}
    if request.tools:
        body["tools"] = request.tools
    if request.tools and not request.may_call:
        body["tool_choice"] = "none"
    elif request.tools and request.must_call:
        body["tool_choice"] = "required"
    counts_tokens = request.quota is not None and ctx.quota_limits(request.quota).keys() != {"requests"}
    model = fields["model"]
    takes_options = _takes_options.setdefault(client, {})
    if "stream_options" not in fields and takes_options.get(model, True):
        body["stream_options"] = {"include_usage": True}
    elif fields.get("stream_options") is None:
        body.pop("stream_options", None)
    while True:
        try:
            async with Meter(request.quota, prompt_chars=size(messages) if counts_tokens else 0) as meter:
                chunks = await _post(client, body)
                if "stream_options" in body:
                    takes_options[model] = True
                if counts_tokens:  # which come last
                    return await read_stream(ctx, chunks, meter, model)
            return await read_stream(ctx, chunks, meter, model)
        except APIError as error:
            if error.code == "tool_use_failed":  # Groq checks a call's arguments itself
                raise BadCall(error.message) from error
            if _blames_usage(error) and "stream_options" in body:
                takes_options[model] = False
            amended = _amend(body, error, takes_options=takes_options.get(model))
            if amended == body:
                raise Refused(error, notice_for(error)) from error
            body = amended


async def _post(client: AsyncOpenAI, body: dict[str, Any]) -> AsyncStream[object]:
    """Send and receive plain dicts. `chat.completions.create` would spend CPU time on each message and chunk."""
    return await client.post(
        "/chat/completions", body=body, cast_to=object, stream=True, stream_cls=AsyncStream[object]
    )


def _amend(body: dict[str, Any], error: APIError, *, takes_options: bool | None) -> dict[str, Any]:
    """Return the body with other fields if that may cure this error, or as it is."""
    if "reasoning_content" in error.message:  # DeepSeek needs it in every answer, also in a reminder
        return {**body, "messages": list(map(_with_reasoning, body["messages"]))}
    may_refuse_options = takes_options is None and notice_for(error) == notices.REFUSED  # not all name the field
    if takes_options is False or may_refuse_options:
        return {name: value for name, value in body.items() if name != "stream_options"}
    return body


def _blames_usage(error: APIError) -> bool:
    """Whether the server refuses to report its usage. An error within a stream comes too late for that."""
    names_field = "stream_options" in error.message or "include_usage" in error.message
    return names_field and isinstance(error, APIStatusError)


def _with_reasoning(message: Message) -> Message:
    return {"reasoning_content": "", **message} if message["role"] == "assistant" else message
