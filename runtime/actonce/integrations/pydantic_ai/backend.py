"""Makes each of PydanticAI's durable operations, such as a model request or a tool call, a step with a key."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from pydantic_ai import FunctionToolset
from pydantic_ai.durable_exec import (
    BoundDurableOperation,
    DurableOperation,
    DurableOperationId,
    EventStreamHandlerId,
    JournalCallableOperationBackend,
    RoleBasedOperationConfig,
    record_durable_unit,
)

from actonce import Json, Step, hooked
from actonce.integrations.effects import guarding_tool, is_effect
from actonce.integrations.pydantic_ai.inner_runs import run_substep
from actonce.integrations.pydantic_ai.keys import current_attempt, outer_call, running_context, shortened
from actonce.integrations.pydantic_ai.loops import bound_to_this_loop, on_handler_loop
from actonce.integrations.pydantic_ai.observed import observe, report_usage
from actonce.integrations.pydantic_ai.state import ToolChanges, deps_of, share_usage
from actonce.integrations.refusals import ProviderCall

NAME_BYTES_MAX = 160

Body = Callable[[], Coroutine[Any, Any, Any]]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Invocation:
    """What `StepBackend.execute` needs to know of one call. It travels as the operation's `config`."""

    params: Any
    is_model_call: bool
    changes: ToolChanges | None
    """Of a tool or a validator that is given the `RunContext`."""


class _BoundOperation:
    """Hands the parameters of each call to the backend."""

    def __init__(self, bound: BoundDurableOperation[Any, Any, Any]) -> None:
        self._bound = bound
        self.operation = bound.operation

    async def __call__(self, params: Any, *, config: object | None = None) -> Any:
        changes = None
        if hasattr(params, "tool_args") and _takes_context(params):
            changes = ToolChanges(params.ctx)
            params = replace(params, ctx=replace(params.ctx, usage=changes.usage))
        if getattr(getattr(params, "tool", None), "is_async", True) is False:
            params = _with_hooks(params)
        invocation = _Invocation(params=params, is_model_call=self.operation.config_role == "model", changes=changes)
        try:
            return await self._bound(params, config=invocation)
        finally:
            share_usage()


def _with_hooks(params: Any) -> Any:
    """A sync tool runs in a thread of PydanticAI's, which the hooks around its step do not reach."""
    schema: Any = getattr(params.tool.call_func, "__self__", None)
    function = getattr(schema, "function", None)
    if function is None or is_effect(function) or (wrapped := hooked(function, name=params.name)) is function:
        return params
    return replace(params, tool=replace(params.tool, call_func=replace(schema, function=wrapped).call))


async def _as_model_call(body: Body) -> Any:
    with ProviderCall():
        return await body()


def _function_of(params: Any) -> object:
    """Return the user's function that an operation calls as a tool, if any."""
    toolset: Any = getattr(getattr(params, "tool", None), "toolset", None)
    tool = toolset.tools.get(params.name) if isinstance(toolset, FunctionToolset) else None
    return None if tool is None else tool.function


def _takes_context(params: Any) -> bool:
    toolset: Any = getattr(getattr(params, "tool", None), "toolset", None)
    tool = toolset.tools.get(params.name) if isinstance(toolset, FunctionToolset) else None
    if tool is not None:
        return bool(tool.takes_ctx or tool.args_validator)
    return getattr(toolset, "process_tool_call", True) is not None  # the user's only code in a call of an MCP tool


class StepBackend(JournalCallableOperationBackend[Any]):
    """The backend of `ActonceDurability`.

    Args:
        records_events: the user has an event stream handler, which must not see an event again in a replay.
    """

    def __init__(self, *, agent_name: str, default_model_id: str | None, records_events: bool) -> None:
        config = RoleBasedOperationConfig[Any](model={}, event={}, capability={}, tool={})
        super().__init__(agent_name=agent_name, default_model_id=default_model_id, config=config)
        self._records_events = records_events

    def bind(self, operation: DurableOperation[Any, Any, Any]) -> _BoundOperation:
        """As in `DurableOperationBackend`."""
        return _BoundOperation(super().bind(operation))

    def execution_attempt(self) -> int:
        """The task's fencing token or attempt number would each miss some reruns; their sum grows with every one."""
        context = running_context()
        return context.fence + context.attempt

    async def execute(
        self,
        *,
        operation_id: DurableOperationId,
        name: str,
        body: Body,
        cache_key: tuple[object, ...],
        config: _Invocation,
    ) -> object:
        """Run `body` as a step, or as part of the step that encloses the whole agent run."""
        is_event = isinstance(operation_id, EventStreamHandlerId)
        if is_event and not self._records_events:
            return await body()
        if config.is_model_call:
            body = partial(_as_model_call, body)
        params = config.params
        run = params.run_context if hasattr(params, "run_context") else params.ctx
        deps_of(run).watch.check()
        changes = config.changes
        has_run = False

        async def recording() -> Any:
            nonlocal has_run
            has_run = True
            with nullcontext() if changes is None else changes.recording():
                return await body()

        if running_context().in_step:
            outer = outer_call(run)
            if outer is None and config.is_model_call:
                with observe(params) as observation:
                    result = await recording()
                    report_usage(observation, params, result)
                return result
            if outer is None or not (config.is_model_call or hasattr(params, "tool_args")):
                return await recording()
            return await run_substep(name, recording, outer_call=outer, run=run, params=params, changes=changes)
        call_id = None
        if is_event:  # the results of parallel tools come in any order
            name = f"{name}:{params.event.event_kind}"
            call_id = getattr(params.event, "tool_call_id", None)
        key = current_attempt().next_key(run, name, call_id=call_id)
        if config.is_model_call:
            # A model's connection pool is shared by all tasks, so it must stay on one loop: that of async handlers.
            return await run_step(name, key, body, params=params, state=deps_of(run) if self._records_events else None)
        if changes is None:
            state = None if hasattr(params, "tool_args") else deps_of(run)
            return await run_step(name, key, bound_to_this_loop(body), params=params, state=state)
        try:
            bound = bound_to_this_loop(recording)
            return await run_step(name, key, bound, params=params, state=deps_of(run), notes=changes.notes)
        finally:
            if not has_run:
                changes.restore()


def _debt_of(params: Any) -> Any:
    """Return the mark of a step. That of a run's first request states its prompt, if the run is known by its order."""
    if hasattr(params, "tool_args"):
        return current_attempt().debt_of(params.ctx)
    run = getattr(params, "run_context", None)
    debt = current_attempt().debt_of(run) if run is not None and run.run_step <= 1 else None
    return debt if debt is not None and debt.seats else None


async def run_step(
    name: str, key: str, body: Body, *, params: Any = None, state: Any = None, notes: dict[str, Any] | None = None
) -> Any:
    """The recorded result of this step, or else that of `body`, which runs on the handler loop."""
    step = Step(shortened(name, NAME_BYTES_MAX), key=key, returns=Json)
    step._tool = _function_of(params)
    step._debt = _debt_of(params)
    has_run = False
    guarding = guarding_tool if hasattr(params, "tool_args") else nullcontext

    async def call() -> Any:
        nonlocal has_run
        has_run = True
        with observe(params) as observation, guarding():
            result = await body()
            report_usage(observation, params, result)
        return result

    try:
        with guarding():  # an error hook may be given the step's recorded error
            if state is None:
                return await on_handler_loop(lambda ctx: ctx.step(step, call))
            return await on_handler_loop(lambda _: state.step(step, call, {} if notes is None else notes))
    finally:
        record_durable_unit(executed=has_run)
