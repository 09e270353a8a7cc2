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
    """Raised if a worker process must be given up. The attempt starts again, and does not count as another."""


async def call_handler(calls: Calls, payload: Any) -> Any:
    """Call the handler of an attempt and return its result. An async one runs here, and a sync one in a worker thread.

    A thread cannot be stopped from outside. After a failover it runs on, but the closed gate keeps it from acting.
    """
    services = calls.services
    run = calls.run
    handler = attempt.handler_of(run)
    inside.set("")  # no step encloses the handler
    if is_hook(run.spec.kind):  # a failure handler is given the failure, and is not called without one
        payload = await calls.failure_of_hook()
        if payload is None:
            return None
    if run.hooks is not None:
        run.hooks.payload = payload
        handler = run.hooks.wrap("attempt", run.spec.kind, handler, is_async=run.spec.is_async)
    try:
        with handling(calls) as context:
            if not run.spec.is_async:
                runner = services.world.runner
                result = await runner.plain(lambda run_async: handler(SyncContext(context, run_async), payload))
            else:
                calls.steps.coroutines.lead()
                value = handler(context, payload)
                # A decorator may return a result of its own, without calling the async function.
                result = await value if inspect.isawaitable(value) else value
                calls.steps.coroutines.check_awaited()
            calls.memory._check_changes(result)
            return result
    except BaseException as error:
        services.on_error(run, error)
        raise


def trace(error: BaseException) -> str:
    """Format the error's traceback from the handler on. The runtime's frames before that do not help its author."""
    worker_text = vars(error).get(WORKER_TRACEBACK)
    if isinstance(worker_text, str):
        return worker_text
    return "".join(traceback.format_exception(type(error), error, _from_handler(error)))


def exc_info(error: BaseException) -> tuple[type[BaseException], BaseException, TracebackType | None]:
    """Return the `exc_info` for a log record, from the handler on.

    The copy of an error from a worker process has no frames, so it gets their text as a note.
    """
    attributes = vars(error)
    worker_text = attributes.get(WORKER_TRACEBACK)
    if isinstance(worker_text, str):
        attributes["__notes__"] = [storable(f"In the worker process: {worker_text.rstrip()}")]
        return type(error), error, None
    return type(error), error, _from_handler(error)


def _from_handler(error: BaseException) -> TracebackType | None:
    """Drop the traceback's frames up to the last of this module, and those of our wrappers that directly follow it."""
    first_kept = entry = error.__traceback__
    while entry is not None:
        file = entry.tb_frame.f_code.co_filename
        is_leading_wrapper = entry is first_kept and file in (hooks.__file__, attempt.__file__)
        if file == __file__ or is_leading_wrapper:
            first_kept = entry.tb_next or first_kept
        entry = entry.tb_next
    return first_kept
