"""Sends a request to a server with OpenAI's chat completions."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary

from openai import APIError, APIStatusError, AsyncOpenAI, AsyncStream

from actonce import Context, is_outage
from actonce.integrations.metering import Meter
from actonce.loop import notices
from actonce.loop.endings import BadCall
from actonce.loop.history import Exchange, size, with_text
from actonce.loop.model import Request, time_of
from actonce.loop.refusals import Refused, notice_for
from actonce.loop.stream import Message, read_stream

PAUSE_GROWTH = 10


@dataclass(slots=True)
class _UsageField:
    """What is known of a server's view of `stream_options`.

    Some servers fail on that field without naming it, which looks like an outage. So until it was once taken, the
    request after an error goes without it. If that is answered, the field is tried again after ever longer pauses.
    """

    is_taken: bool | None = None
    """False if the server has refused the field by its name, and None if it has done neither."""
    pause_left: int = 0
    next_pause: int = 1
    """Both count answered requests."""

    def observe_answer(self, *, had_field: bool) -> None:
        if had_field:
            self.is_taken = True
            self.pause_left = 0
        elif self.pause_left:
            self.pause_left -= 1
            if not self.pause_left:
                self.next_pause *= PAUSE_GROWTH

    def observe_error(self, error: APIStatusError, *, had_field: bool) -> None:
        if not had_field:  # so the field is not to blame
            self.pause_left = 0
        elif "stream_options" in error.message or "include_usage" in error.message:
            self.is_taken = False
        elif self.is_taken is None and error.status_code != 429 and notice_for(error) != notices.TOO_LONG:
            self.pause_left = self.next_pause


_usage_fields: WeakKeyDictionary[AsyncOpenAI, defaultdict[str, _UsageField]] = WeakKeyDictionary()
"""By client and model."""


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
    usage_field = _usage_fields.setdefault(client, defaultdict(_UsageField))[model]
    is_paused = usage_field.pause_left > 0 and not counts_tokens  # a quota of tokens needs every count
    if "stream_options" not in fields and usage_field.is_taken is not False and not is_paused:
        body["stream_options"] = {"include_usage": True}
    elif fields.get("stream_options") is None:
        body.pop("stream_options", None)
    while True:
        try:
            async with Meter(request.quota, prompt_chars=size(messages) if counts_tokens else 0) as meter:
                chunks = await _post(client, body)
                usage_field.observe_answer(had_field="stream_options" in body)
                if counts_tokens:  # which come last
                    return await read_stream(ctx, chunks, meter, model)
            return await read_stream(ctx, chunks, meter, model)
        except APIError as error:
            if error.code == "tool_use_failed":  # Groq checks a call's arguments itself
                raise BadCall(error.message) from error
            if isinstance(error, APIStatusError):  # an error within a stream comes too late to be about the field
                usage_field.observe_error(error, had_field="stream_options" in body)
            amended = _amend(body, error, usage_field)
            if amended == body:
                raise Refused(error, notice_for(error)) from error
            body = amended


async def _post(client: AsyncOpenAI, body: dict[str, Any]) -> AsyncStream[object]:
    """Send and receive plain dicts. `chat.completions.create` would spend CPU time on each message and chunk."""
    return await client.post(
        "/chat/completions", body=body, cast_to=object, stream=True, stream_cls=AsyncStream[object]
    )


def _amend(body: dict[str, Any], error: APIError, usage_field: _UsageField) -> dict[str, Any]:
    """Return the body with other fields if that may cure this error, or as it is."""
    if "reasoning_content" in error.message:  # DeepSeek needs it in every answer, also in a reminder
        return {**body, "messages": list(map(_with_reasoning, body["messages"]))}
    is_suspected = usage_field.pause_left > 0 and not is_outage(error)  # an outage's next request comes with its retry
    if usage_field.is_taken is False or is_suspected:
        return {name: value for name, value in body.items() if name != "stream_options"}
    return body


def _with_reasoning(message: Message) -> Message:
    return {"reasoning_content": "", **message} if message["role"] == "assistant" else message
