"""A model call as a step. The step covers the SDK's retries and timeouts, so a replay sees only how they ended."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the SDK runs on asyncio alone
import json
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from agents import ModelBehaviorError, ModelResponse
from agents.usage import deserialize_usage, serialize_usage
from openai.types.responses import Response

from actonce.integrations.openai_agents.scopes import Scope
from actonce.integrations.openai_agents.stream_records import TEXT_DELTA, EventLog, load_events
from actonce.integrations.openai_agents.values import dump_model, to_text


async def recorded_response(scope: Scope, request: Callable[[], Awaitable[Any]]) -> Any:
    """The recorded `ModelResponse`, or else that of `request()`."""
    live = None

    async def call_model() -> str:
        nonlocal live
        live = await request()
        return to_text(
            {
                "response": {"id": live.response_id, "output": [dump_model(item) for item in live.output]},
                "usage": serialize_usage(live.usage),
                "raw_usage": live.raw_usage,
                "request_id": live.request_id,
                **_decision_of(live),
            }
        )

    text = await scope.model_step(call_model)
    return _load_response(json.loads(text)) if live is None else live


def _decision_of(source: Any) -> dict[str, Any]:
    """Return whether the model goes on or pauses. Without this, a replay would take its text for the final answer."""
    decision = {name: getattr(source, name, None) for name in ("end_turn", "checkpoint_reason")}
    return {"decision": decision} if any(value is not None for value in decision.values()) else {}


def _load_response(record: dict[str, Any]) -> Any:
    response = Response.construct(**record["response"])
    loaded = ModelResponse(
        output=[],
        usage=deserialize_usage(record.get("usage", {})),
        response_id=response.id,
        request_id=record.get("request_id"),
        raw_usage=record.get("raw_usage"),
        **record.get("decision", {}),
    )
    loaded.output = response.output  # not validated again: the SDK has accepted it once
    return loaded


async def recorded_stream(scope: Scope, request: Callable[[], AsyncGenerator[Any]]) -> AsyncGenerator[Any]:
    """The events of `request()` as they arrive, or those of the recorded call.

    The last event is held back until the step is finished, because the SDK acts on it.
    """
    events: asyncio.Queue[Any] = asyncio.Queue()
    completed = None

    async def call_model() -> str:
        nonlocal completed
        deltas = []
        items = []
        log = EventLog()
        async with aclosing(request()) as stream:
            async for event in stream:
                if event.type == "response.completed":
                    completed = event
                    continue
                events.put_nowait(event)
                if scope.keeps_events:
                    log.add(event)
                if event.type == TEXT_DELTA:
                    deltas.append(event.delta)
                elif event.type == "response.output_item.done":
                    items.append(event.item)
        if completed is None:
            raise ModelBehaviorError("the model's stream ended without a complete response")
        response = completed.response
        output = [dump_model(item) for item in response.output or items]
        usage = None if response.usage is None else dump_model(response.usage)
        record = {"response": {"id": response.id, "output": output, "usage": usage}, "deltas": deltas}
        record |= _decision_of(getattr(completed, "_agents_control", None))
        return to_text(record | {"events": log.entries} if scope.keeps_events else record)

    step = asyncio.create_task(scope.model_step(call_model))
    step.add_done_callback(lambda _: events.put_nowait(None))
    try:
        while (event := await events.get()) is not None:
            yield event
    finally:
        step.cancel()
        await asyncio.gather(step, return_exceptions=True)
    text = step.result()
    for event in load_events(json.loads(text)) if completed is None else [completed]:
        yield event
