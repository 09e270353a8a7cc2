"""The capability that connects a PydanticAI agent to the Actonce task in which it runs."""

from __future__ import annotations

import copy
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any

from pydantic import ValidationError
from pydantic_ai import (
    AgentRunResult,
    DeferredToolRequests,
    DeferredToolResults,
    ModelResponse,
    ModelRetry,
    RunContext,
    ToolCallPart,
    ToolDefinition,
)
from pydantic_ai.agent import AbstractAgent
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    BaseDurabilityCapability,
    DurabilityEngineSpec,
    conversation_id_from_run_id,
    replay_scope,
)
from pydantic_ai.models import Model, ModelRequestContext

from actonce import ConfigError, Duration, GateClosed, NonRetryable, Step, StepsChanged, current_context
from actonce.integrations.declarations import names_of_reads
from actonce.integrations.effects import tool_call
from actonce.integrations.events import check_tool_details
from actonce.integrations.pydantic_ai import events, waits
from actonce.integrations.pydantic_ai.approvals import by_signals
from actonce.integrations.pydantic_ai.backend import StepBackend
from actonce.integrations.pydantic_ai.declared import check_tools, declare_functions
from actonce.integrations.pydantic_ai.history import DEFAULT_NAME, with_history
from actonce.integrations.pydantic_ai.keys import call_log, current_attempt, executing
from actonce.integrations.pydantic_ai.loops import is_ordered
from actonce.integrations.pydantic_ai.metered import MeteredModel
from actonce.integrations.pydantic_ai.state import deps_of
from actonce.integrations.pydantic_ai.streamed_runs import is_streamed_by_handler
from actonce.integrations.refusals import note_refusal
from actonce.integrations.warning import warn_once

UNNAMED = "agent"


def _unstorable(error: Exception) -> Exception:
    return NonRetryable(f"the result of a tool or a model cannot be stored as JSON: {error}")


def _check_approval_limit(limit: Any) -> None:
    try:
        Step("approval", timeout=limit or "")
    except ConfigError as error:
        raise ConfigError(f"approvals={limit!r}: use True, or how long to wait, such as '2d'") from error


class ActonceDurability(BaseDurabilityCapability[Any]):
    """Makes each model request and tool call of an agent a step of the running task.

    Outside a task the agent runs as if it did not have this capability.

    A replay skips finished tool calls, `args_validator`, MCP's `process_tool_call`, a dynamic toolset's function, a
    `@durable_operation`, and a handler that takes a resume token. It restores their changes to `deps`. For the first
    three, it also restores what they have enqueued or emitted, and their changes to `usage`, `messages`, `metadata` and
    `validation_context`.

    A replay skips an output function too, unless that makes a step, a post or a wait, writes to memory, changes a
    variable of its closure, or returns something that cannot be stored. Mark it with `@effect` if it must not run
    twice.

    A run's `timeout=` counts from its start in each attempt. A workspace is not continued from the stored history, so
    pass `workspace=`.

    Args:
        reads: names of the tools that are safe to repeat. Any other tool needs `@effect` or `durable=False`, unless
            it is PydanticAI's own. A run checks that before it asks its model.
        history: keep the messages in `ctx.conversation`, in the list "messages" or in the one of this name. A run
            with `message_history=` starts from those messages instead, and appends only its new ones.
        stream: emit the model's text and the tool calls to the task's stream.
        tool_details: add the tools' results and error texts to those events.
        quota: the name of a quota to which model requests are charged.
        approvals: wait for a signal before a tool that requires approval runs. A duration limits the wait.
        models: model instances besides the agent's own, such as those of `ModelFallback`, under names of your choice.
        event_stream_handler: gets the run's events inside steps, and so does not get them again in a replay.
        name: begins the names of the steps. It defaults to the agent's name.

    Raises:
        ConfigError: an option is invalid.
    """

    engine_spec = DurabilityEngineSpec(
        engine_name="Actonce",
        durable_unit_noun="step",
        durable_container_noun="task",
        codec=JSON_CODEC,
        serialization_failure=_unstorable,
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        nondeterminism_error_types=(StepsChanged, GateClosed),
    )

    def __init__(
        self,
        *,
        reads: Collection[str] = (),
        history: bool | str = False,
        stream: bool = False,
        tool_details: bool = False,
        quota: str | None = None,
        approvals: bool | Duration = False,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: events.EventHandler | None = None,
        name: str | None = None,
    ) -> None:
        if type(history) not in (bool, str) or history == "":
            raise ConfigError(f"history={history!r}: use True, or the name of a list in the conversation's memory")
        if not isinstance(quota, str | None):
            raise ConfigError(f"quota={quota!r}: use the name of a quota that `agent.quota(...)` declares")
        if not isinstance(approvals, bool):
            _check_approval_limit(approvals)
        check_tool_details(tool_details, stream=stream)
        if stream and stream is not True:
            warn_once(f"ActonceDurability(stream={stream!r}) counts as True: for the events, use event_stream_handler=")
        handler = events.emitting_deltas(event_stream_handler) if stream else event_stream_handler
        super().__init__(models=models, event_stream_handler=handler, name=name)
        self._reads = names_of_reads(reads)
        self._outlives_tasks = current_context() is None
        self._history = DEFAULT_NAME if history is True else history or None
        self._streams = stream
        self._has_details = tool_details
        self._quota = quota
        self._approvals = approvals
        self._records_events = event_stream_handler is not None

    # The engine

    @property
    def in_durable_context(self) -> bool:
        """Whether a task runs here."""
        return current_context() is not None

    @property
    def in_durable_unit(self) -> bool:
        """Whether a step runs here, also one that the handler made itself."""
        context = current_context()
        return bool(super().in_durable_unit) or (context is not None and context.in_step)

    def for_agent(self, agent: AbstractAgent[Any, Any]) -> AbstractCapability[Any]:
        """Bind to the agent. It needs no name, because keys tell the steps of different runs apart."""
        if self.name or agent.name:
            return super().for_agent(agent)
        named = copy.copy(self)
        named.name = UNNAMED
        return named.for_agent(agent)

    def get_durable_operation_backend(self) -> StepBackend:
        """As in `BaseDurabilityCapability`."""
        return StepBackend(
            agent_name=self.name, default_model_id=self.default_model_id, records_events=self._records_events
        )

    def external_event_waiter(self) -> waits.SignalWaiter:
        """As in `BaseDurabilityCapability`."""
        return waits.SignalWaiter()

    async def durable_sleep(self, seconds: float) -> None:
        """As in `BaseDurabilityCapability`."""
        await waits.sleep(seconds)

    # Runs

    def get_default_run_id(self) -> str | None:
        """An id that a replay gets again."""
        context = current_context()
        if context is None or context.in_step:
            return None
        return str(conversation_id_from_run_id(f"{context.task} {current_attempt().next_number('run id')}"))

    def get_default_conversation_id(self, run_id: str) -> str | None:
        """The conversation's key, if the agent keeps its history there.

        This also fixes the run's place among the others: no later hook is called in the asyncio task that starts it.
        """
        context = current_context()
        if context is None or context.in_step:
            return None
        current_attempt().begin_run(run_id, is_ordered=is_ordered(context), is_streamed=is_streamed_by_handler(context))
        return context.conversation.key if self._history else str(conversation_id_from_run_id(run_id))

    async def wrap_run(
        self, ctx: RunContext[Any], *, handler: Callable[[], Awaitable[AgentRunResult[Any]]]
    ) -> AgentRunResult[Any]:
        """Add the history, and keep replayed work out of traces."""
        if not self.in_durable_context:
            return await handler()
        durably = partial(super().wrap_run, ctx, handler=handler)
        if not self.in_durable_unit:
            await current_attempt().identify(ctx)
        state = deps_of(ctx)
        with replay_scope(), waits.waits_of(ctx), state.watching_effects() if self.in_durable_unit else nullcontext():
            result = await (durably() if self._history is None else with_history(self._history, ctx, durably))
        state.watch.check()
        return result

    # Models

    def get_wrapper_model(self, model: Model) -> Model | None:
        """Charge the requests to the quota."""
        return None if self._quota is None else MeteredModel(model, self._quota)

    async def before_model_request(
        self, ctx: RunContext[Any], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        """Refuse the tools that are not declared."""
        if self.in_durable_context and ctx.tool_manager is not None:
            tools = ctx.tool_manager.tools or {}
            check_tools(tools, self._reads)
            if self._outlives_tasks and ctx.run_step <= 1:
                declare_functions(tools)
        return await super().before_model_request(ctx, request_context)

    async def after_model_request(
        self, ctx: RunContext[Any], *, request_context: ModelRequestContext, response: ModelResponse
    ) -> ModelResponse:
        """Emit the response, and note a refusal that has come as one."""
        if response.finish_reason == "content_filter":
            note_refusal()
        if self._streams:
            events.emit_response(response)
        return response

    # Tools

    async def before_tool_validate(
        self, ctx: RunContext[Any], *, call: ToolCallPart, tool_def: ToolDefinition, args: Any
    ) -> Any:
        """Note the call for the waits of this run."""
        waits.note_call(ctx, call)
        return args

    async def wrap_tool_validate(
        self, ctx: RunContext[Any], *, call: ToolCallPart, tool_def: ToolDefinition, args: Any, handler: Any
    ) -> Any:
        """Emit a call whose arguments are refused as one that has failed."""
        try:
            return await super().wrap_tool_validate(ctx, call=call, tool_def=tool_def, args=args, handler=handler)
        except (ValidationError, ModelRetry) as error:
            if self._streams:
                events.emit_tool_call(call, has_details=self._has_details)
                events.emit_tool_error(call, error, has_details=self._has_details)
            raise

    async def wrap_tool_execute(
        self,
        ctx: RunContext[Any],
        *,
        call: ToolCallPart,
        tool_def: ToolDefinition,
        args: dict[str, Any],
        handler: Callable[[dict[str, Any]], Awaitable[Any]],
    ) -> Any:
        """Emit the call and its outcome."""
        execute = partial(super().wrap_tool_execute, ctx, call=call, tool_def=tool_def, args=args, handler=handler)
        if not self._streams:
            return await self._with_key(execute, ctx, call, tool_def)
        events.emit_tool_call(call, has_details=self._has_details)
        try:
            result = await self._with_key(execute, ctx, call, tool_def)
        except Exception as error:
            events.emit_tool_error(call, error, has_details=self._has_details)
            raise
        events.emit_tool_result(call, result, has_details=self._has_details)
        return result

    async def _with_key(
        self, execute: Callable[[], Awaitable[Any]], ctx: RunContext[Any], call: ToolCallPart, tool_def: ToolDefinition
    ) -> Any:
        """Give the call its key, which its steps and effects share.

        Inside a step the model may answer differently in a replay, so effects there keep the key of the outer call.
        """
        if not self.in_durable_context or self.in_durable_unit:
            return await execute()
        key = current_attempt().next_key(ctx, "tool", call_id=call.tool_call_id)
        rerun = deps_of(ctx).unrecorded(key) if tool_def.durable is False else nullcontext()
        log = call_log(ctx)
        noting = log.calling(key, call.tool_call_id, call.tool_name, call.args or {})
        with noting as returned, executing(ctx, key), tool_call(key, current_attempt().debt_of(ctx)), rerun:
            result = await execute()
        if log:
            with suppress(ValueError):  # a hook may yet turn it into something that can be serialized
                returned(events.result_text(call, result))
        return result

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[Any], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        """Wait for the approvals that no other capability has given."""
        if not requests.approvals or not self.in_durable_context:
            return None
        if self._approvals is False:
            for call in requests.approvals:
                await waits.keep_arguments(ctx, call)
            return None
        return await by_signals(ctx, requests, None if self._approvals is True else self._approvals)


def reads_of(run: RunContext[Any]) -> frozenset[str] | None:
    """Return the `reads=` of a run, or None if it lacks the capability."""
    capability = ActonceDurability.from_run_context(run)
    return None if capability is None else capability._reads
