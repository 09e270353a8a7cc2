"""Records what an output function has returned, so that a replay does not call it again.

Unlike a tool, it does not run inside its step: programs make steps and waits of their own in it. The step follows
a call that has made none, and holds None if a replay has to make the call again for another reason.

No hook surrounds the function without the output validators, so PydanticAI's two callers of it are wrapped.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial, wraps
from typing import Any

import pydantic_ai
from pydantic_ai import ModelRetry, RunContext, _output

from actonce import Step, current_context
from actonce.integrations.pydantic_ai.keys import current_attempt
from actonce.integrations.pydantic_ai.loops import on_handler_loop
from actonce.integrations.pydantic_ai.state import deps_of
from actonce.integrations.pydantic_ai.streamed_runs import TESTED_VERSION
from actonce.integrations.pydantic_ai.waits import current_run

NAME = "output function"
_RUN_FIELDS = ("deps", "usage", "messages", "pending_messages", "metadata", "validation_context")

Body = Callable[[], Awaitable[Any]]


def record_output_functions() -> None:
    """Call it once.

    Raises:
        ImportError: this version of PydanticAI calls them in another way.
    """
    if not all(hasattr(_output, name) for name in ("execute_output_function", "execute_choice_action")):
        raise ImportError(
            f"Actonce cannot record the output functions of pydantic-ai {pydantic_ai.__version__}: upgrade Actonce, or "
            f"run pip install 'pydantic-ai-slim=={TESTED_VERSION}.*'"
        )
    execute_function = _output.execute_output_function
    execute_action = _output.execute_choice_action

    @wraps(execute_function)
    async def function(schema: Any, **options: Any) -> Any:
        return await execute_function(_RecordedSchema(schema), **options)

    @wraps(execute_action)
    async def action(chosen: Callable[[], Any]) -> Any:
        return await _call_once(current_run(), chosen, partial(execute_action, chosen))

    _output.execute_output_function = function
    _output.execute_choice_action = action


class _RecordedSchema:
    """Stands in for PydanticAI's `FunctionSchema`."""

    def __init__(self, schema: Any) -> None:
        self._schema = schema

    def __getattr__(self, name: str) -> Any:
        return getattr(self._schema, name)

    async def call(self, args: dict[str, Any], run: RunContext[Any]) -> Any:
        return await _call_once(run, self._schema.function, partial(self._schema.call, args, run))


async def _call_once(run: RunContext[Any] | None, function: Callable[..., Any], body: Body) -> Any:
    if run is None or not _is_recorded(run):
        return await body()
    step = Step(NAME, key=current_attempt().next_key(run, NAME), returns=Any)
    outcome: dict[str, Any] = {}
    roots = {"outcome": outcome, **{name: getattr(run, name) for name in _RUN_FIELDS}}
    error: ModelRetry | None = None

    async def call() -> None:
        nonlocal error
        try:
            outcome["result"] = await body()
        except ModelRetry as retry:
            outcome["retry"] = retry.message
            error = retry

    if await on_handler_loop(lambda ctx: ctx.has_step(step)):
        changes = await on_handler_loop(lambda ctx: ctx.step(step, _constant, None))
        if changes is None:
            return await body()
        for change in deps_of(run).watch.load({"changes": changes}, roots):
            change.apply()
    else:
        watched = await deps_of(run).watch_call(function, call, roots)
        if not watched.has_operation:
            await on_handler_loop(lambda ctx: ctx.step(step, _constant, watched.changes))
    if "retry" in outcome:
        raise error or ModelRetry(outcome["retry"])
    return outcome["result"]


def _is_recorded(run: RunContext[Any]) -> bool:
    context = current_context()
    if context is None or context.in_step or run.partial_output or not current_attempt().has_run(run):
        return False
    return context.patched("actonce 0.5")


async def _constant(value: str | None) -> str | None:
    return value
