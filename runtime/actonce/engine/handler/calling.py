"""Calls the function that the user declared for a task, and tells where in it an error was raised."""

from __future__ import annotations

import inspect
import traceback
from types import TracebackType
from typing import Any

from actonce.core import hooks
from actonce.core.errors import storable
from actonce.engine.context import SyncContext, handling
from actonce.engine.handler.context_calls import Calls
from actonce.features.detector import attempt
from actonce.features.steps.api import inside
from actonce.features.steps.diagnostics import WORKER_TRACEBACK
from actonce.model.failures import is_hook


class ReplayAttempt(BaseException):
    """The attempt starts again with its recorded steps, and does not count as another."""


async def call_handler(calls: Calls, payload: Any) -> Any:
    """What the handler of an attempt returns: an async one runs here, a plain one in a worker thread.

    A thread cannot be stopped from outside. When its task is taken over it is left alone; the gate is shut for it.
    """
    services = calls.services
    run = calls.run
    handler = attempt.handler_of(run)
    inside.set("")
    if is_hook(run.spec.kind) and (payload := await calls.failure_of_hook()) is None:
        return None
    if run.hooks is not None:
        run.hooks.payload = payload
        handler = run.hooks.wrap("attempt", run.spec.kind, handler, is_async=run.spec.is_async)
    try:
        with handling(calls) as context:
            if not run.spec.is_async:
                runner = services.world.runner
                return await runner.plain(lambda run_async: handler(SyncContext(context, run_async), payload))
            value = handler(context, payload)
            return await value if inspect.isawaitable(value) else value  # a decorator may have an answer of its own
    except BaseException as error:
        services.on_error(run, error)
        raise


def trace(error: BaseException) -> str:
    """Where it was raised, from the handler on: what called that says nothing to its author."""
    if isinstance(text := vars(error).get(WORKER_TRACEBACK), str):
        return text
    return "".join(traceback.format_exception(type(error), error, _from_handler(error)))


def exc_info(error: BaseException) -> tuple[type[BaseException], BaseException, TracebackType | None]:
    """For a log record. The copy of an error from a worker process has no frames, so it gets their text as a note."""
    attributes = vars(error)
    if isinstance(text := attributes.get(WORKER_TRACEBACK), str):
        attributes["__notes__"] = [storable(f"In the worker process: {text.rstrip()}")]
        return type(error), error, None
    return type(error), error, _from_handler(error)


def _from_handler(error: BaseException) -> TracebackType | None:
    first = found = error.__traceback__
    while found is not None:
        file = found.tb_frame.f_code.co_filename
        if file == __file__ or (found is first and file in (hooks.__file__, attempt.__file__)):
            first = found.tb_next or first
        found = found.tb_next
    return first
