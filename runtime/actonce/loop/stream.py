"""Reads a model's stream: emits its text and reasoning as they arrive, and joins the pieces into one message."""

import json
from collections.abc import AsyncIterator
from typing import Any

from openai import APIError, AsyncStream

from actonce import Context
from actonce.engine.handler import adapter_api
from actonce.features.steps.token_counts import TokenCounts, read_counts
from actonce.integrations.metering import UNKNOWN_MODEL, Meter
from actonce.loop.endings import Incomplete, check_ending

Message = dict[str, Any]
"""In the format of OpenAI's chat completions."""

TAIL_BYTES = 32


async def read_stream(ctx: Context, chunks: AsyncStream[Any], meter: Meter, model: str) -> Message:
    """Return the model's message. It keeps the provider's reasoning fields, which must go back with a tool call."""
    said: Message = {"role": "assistant"}
    text = ""
    calls: list[dict[str, Any]] = []
    finish_reason = ""
    has_declined = False
    usage = None
    tail = _keep_tail(chunks.response)
    try:
        async for chunk in chunks:
            usage = chunk.get("usage") or usage  # some servers give the sum so far with each chunk
            for choice in chunk.get("choices") or []:
                finish_reason = choice.get("finish_reason") or finish_reason
                delta = choice.get("delta") or {}
                _add_reasoning(ctx, said, delta)
                if piece := _text_of(ctx, delta.get("content")) or delta.get("refusal"):
                    ctx.emit(piece)
                    text += piece
                    has_declined = piece == delta.get("refusal")
                for part in delta.get("tool_calls") or []:
                    _add_to_call(calls, part)
    except APIError:
        if finish_reason != "length":  # which OpenRouter follows with an error
            raise
    finally:
        if usage:  # a cut or withheld answer is billed too
            report_usage(ctx, meter, model, read_counts(usage))
        await chunks.close()
    is_done = (text or calls) and tail.rstrip().endswith((b"\ndata: [DONE]", b"\ndata:[DONE]"))
    if not (finish_reason or is_done):  # the client raises nothing if the connection just closes
        raise ConnectionError("the model's stream broke off, without a finish reason")
    check_ending(str(finish_reason), text)
    if calls:
        return {**said, "content": text, "tool_calls": [await _complete(ctx, call) for call in calls]}
    if has_declined and text.strip():
        raise Incomplete("", text, reason="it has declined")
    return {**said, "content": text}


def _keep_tail(response: Any) -> bytearray:
    """Return a buffer that will hold the last bytes of the response. The client hides whether `[DONE]` has come."""
    tail = bytearray()
    read = response.aiter_bytes

    async def read_and_keep(*arguments: Any, **options: Any) -> AsyncIterator[bytes]:
        del response.aiter_bytes
        async for data in read(*arguments, **options):
            tail[:] = tail[-TAIL_BYTES:] + data[-TAIL_BYTES:]
            yield data

    response.aiter_bytes = read_and_keep
    return tail


def report_usage(ctx: Context, meter: Meter, model: str, counts: TokenCounts) -> None:
    """Charge the provider's count of tokens to the quota, and store it with the model's step."""
    sent, cached, received = counts
    meter.used(counts)
    if sent or received:
        adapter_api.count_usage(ctx, model or UNKNOWN_MODEL, {"input_tokens": sent, "output_tokens": received}, cached)


def _text_of(ctx: Context, content: str | list[dict[str, Any]] | None) -> str:
    """Return the text of a delta. Mistral sends a list of parts, and its reasoning among them is only shown."""
    if not isinstance(content, list):
        return content or ""
    for part in content:
        if thought := _text_of(ctx, part.get("thinking")):
            ctx.emit({"type": "reasoning", "text": thought})
    return "".join(part.get("text") or "" for part in content)


def _add_reasoning(ctx: Context, said: Message, delta: dict[str, Any]) -> None:
    """Collect and emit reasoning: `reasoning_content` of DeepSeek and llama.cpp, or `reasoning` of most others."""
    for field in ("reasoning_content", "reasoning"):
        if isinstance(delta.get(field), str):
            said[field] = said.get(field, "") + delta[field]
    if piece := delta.get("reasoning_content") or delta.get("reasoning"):
        ctx.emit({"type": "reasoning", "text": piece})
    for detail in delta.get("reasoning_details") or []:
        _add_detail(said.setdefault("reasoning_details", []), detail)


def _add_detail(details: list[dict[str, Any]], piece: dict[str, Any]) -> None:
    """Join the pieces and the signature of a block of OpenRouter's reasoning. An encrypted block comes whole."""
    field = {"reasoning.text": "text", "reasoning.summary": "summary"}.get(piece.get("type", ""))
    last = details[-1] if details else {}
    if field and (last.get("type"), last.get("index")) == (piece["type"], piece.get("index")):
        joined = (last.get(field) or "") + (piece.get(field) or "")
        last.update({name: value for name, value in piece.items() if value} | {field: joined})
    else:
        details.append(piece)


def _add_to_call(calls: list[dict[str, Any]], piece: dict[str, Any]) -> None:
    """Join the pieces of a call's arguments. Its other fields are kept, such as Gemini's signature."""
    function = piece.pop("function", None) or {}
    call = next((one for one in reversed(calls) if one.get("index") == piece.get("index")), None)
    is_repeated = call and piece.get("index") is not None and piece.get("id") in (None, "", call.get("id"))
    if call is None or (function.get("name") and not is_repeated):  # not all servers number their calls
        call = {"index": piece.get("index"), "type": "function", "function": {"name": "", "arguments": ""}}
        calls.append(call)
    call.update({name: value for name, value in piece.items() if value})
    call["function"]["name"] = function.get("name") or call["function"]["name"]
    arguments = function.get("arguments") or ""
    call["function"]["arguments"] += arguments if isinstance(arguments, str) else json.dumps(arguments)


async def _complete(ctx: Context, call: dict[str, Any]) -> dict[str, Any]:
    """Give the call the form that the next request needs."""
    del call["index"]
    if "id" not in call:
        call["id"] = f"call_{(await ctx.uuid()).hex}"
    call["function"]["arguments"] = call["function"]["arguments"] or "{}"
    return call
