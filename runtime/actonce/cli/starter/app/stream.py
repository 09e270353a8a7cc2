"""Reads a model's stream: emits its text and reasoning as they arrive, and joins the pieces into one message."""

import uuid
from collections.abc import AsyncIterable
from typing import Any

from openai.types.chat import ChatCompletionChunk

from actonce import Context
from app import notices

Message = dict[str, Any]
"""In the format of OpenAI's chat completions."""

BROKEN = ("", "error", "abort", "insufficient_system_resource")
CUT_SHORT = {"length": notices.CUT, "content_filter": notices.FILTERED}


async def read_stream(ctx: Context, chunks: AsyncIterable[ChatCompletionChunk]) -> Message:
    """Return the model's message. It keeps the provider's reasoning fields, which must go back with a tool call."""
    said: Message = {"role": "assistant"}
    text = ""
    calls: list[dict[str, Any]] = []
    finish_reason = ""
    async for chunk in chunks:
        for choice in chunk.choices or []:
            finish_reason = choice.finish_reason or finish_reason
            if not choice.delta:
                continue
            if extra := choice.delta.model_extra:
                _add_reasoning(ctx, said, extra)
            if piece := choice.delta.content or choice.delta.refusal:
                ctx.emit(piece)
                text += piece
            for part in choice.delta.tool_calls or []:
                _add_to_call(calls, part.to_dict())
    if finish_reason in BROKEN:  # the client raises nothing if the connection just closes
        raise ConnectionError(f"the model's stream broke off, with the finish reason {finish_reason!r}")
    if finish_reason in CUT_SHORT:  # its tool calls may be incomplete too
        return {**said, "content": f"{text}\n\n{CUT_SHORT[finish_reason]}".lstrip()}
    if calls:
        return {**said, "content": text, "tool_calls": [_complete(call) for call in calls]}
    return {**said, "content": text if text.strip() else notices.EMPTY}


def _add_reasoning(ctx: Context, said: Message, extra: dict[str, Any]) -> None:
    """DeepSeek and llama.cpp send `reasoning_content`. vLLM, Ollama and OpenRouter send `reasoning`."""
    for field in ("reasoning_content", "reasoning"):
        if isinstance(extra.get(field), str):
            said[field] = said.get(field, "") + extra[field]
    if piece := extra.get("reasoning_content") or extra.get("reasoning"):
        ctx.emit({"type": "reasoning", "text": piece})
    for detail in extra.get("reasoning_details") or []:
        _add_detail(said.setdefault("reasoning_details", []), detail)


def _add_detail(details: list[dict[str, Any]], piece: dict[str, Any]) -> None:
    """OpenRouter streams a block of text in pieces, and then its signature. An encrypted block comes whole."""
    field = {"reasoning.text": "text", "reasoning.summary": "summary"}.get(piece.get("type", ""))
    last = details[-1] if details else {}
    if field and (last.get("type"), last.get("index")) == (piece["type"], piece.get("index")):
        joined = (last.get(field) or "") + (piece.get(field) or "")
        last.update({name: value for name, value in piece.items() if value} | {field: joined})
    else:
        details.append(piece)


def _add_to_call(calls: list[dict[str, Any]], piece: dict[str, Any]) -> None:
    """A call's arguments arrive in pieces. Its other fields are kept, such as Gemini's signature."""
    function = piece.pop("function", None) or {}
    call = next((one for one in reversed(calls) if one.get("index") == piece.get("index")), None)
    is_repeated = call and piece.get("index") is not None and piece.get("id") in (None, "", call.get("id"))
    if call is None or (function.get("name") and not is_repeated):  # not all servers number their calls
        call = {"index": piece.get("index"), "type": "function", "function": {"name": "", "arguments": ""}}
        calls.append(call)
    call.update({name: value for name, value in piece.items() if value})
    call["function"]["name"] = function.get("name") or call["function"]["name"]
    call["function"]["arguments"] += function.get("arguments") or ""


def _complete(call: dict[str, Any]) -> dict[str, Any]:
    """Give the call the form that the next request needs."""
    del call["index"]
    call.setdefault("id", f"call_{uuid.uuid4().hex}")
    call["function"]["arguments"] = call["function"]["arguments"] or "{}"
    return call
