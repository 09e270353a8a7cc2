"""Recognises the runs that the handler itself starts with `run_stream_events` or `run_stream_sync`.

PydanticAI gives each an asyncio task of its own. Taken for a parallel run, it would start over when its prompt differs
in a replay. No hook is called in the task that starts it, so the public iterator of the events is wrapped.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - asks in which task a run is started
import inspect
from contextvars import ContextVar
from functools import wraps
from typing import Any

import pydantic_ai
from pydantic_ai.agent import AgentRunEvents

from actonce import Context, SyncContext, current_context

TESTED_VERSION = "2.82"

_is_read_in_main_flow = ContextVar("actonce_pydantic_ai_events", default=False)


def connect() -> None:
    """Call it once.

    Raises:
        ImportError: this version of PydanticAI runs its streams in other tasks.
    """
    if _sync_stream_code() is None or not _event_task_codes():
        raise ImportError(
            f"Actonce cannot recognise the streamed runs of pydantic-ai {pydantic_ai.__version__}: upgrade Actonce, or "
            f"run pip install 'pydantic-ai-slim=={TESTED_VERSION}.*'"
        )
    original = AgentRunEvents.__anext__

    @wraps(original)
    def next_event(events: Any) -> Any:
        context = current_context()  # not async, because `wait_for(anext(events))` awaits it in another task
        if not isinstance(context, Context):
            return original(events)
        return _read(original, events, is_main_flow=context.in_main_flow)

    AgentRunEvents.__anext__ = next_event


async def _read(next_event: Any, events: Any, *, is_main_flow: bool) -> Any:
    """The first read starts the run's task, which inherits the variable."""
    token = _is_read_in_main_flow.set(is_main_flow)
    try:
        return await next_event(events)
    finally:
        _is_read_in_main_flow.reset(token)


def is_streamed_by_handler(context: Context | SyncContext) -> bool:
    """Whether this is the asyncio task of such a run."""
    task = asyncio.current_task()
    code = None if task is None else getattr(task.get_coro(), "cr_code", None)
    if isinstance(context, SyncContext):
        return context.in_main_flow and code is _sync_stream_code()
    return _is_read_in_main_flow.get() and code in _event_task_codes()


def _sync_stream_code() -> object:
    function = getattr(getattr(pydantic_ai, "_sync_stream", None), "_hold_context_manager", None)
    return getattr(function, "__code__", None)


def _event_task_codes() -> list[object]:
    methods = filter(inspect.isfunction, vars(AgentRunEvents).values())
    constants = (one for method in methods for one in method.__code__.co_consts)
    return [one for one in constants if inspect.iscode(one) and one.co_name == "run_agent"]
