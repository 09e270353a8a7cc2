"""Puts the tool calls that require approval to a function, or waits for their signals."""

from __future__ import annotations

import asyncio  # noqa: TID251 - waits for several approvals at once, on the users' loop
from dataclasses import dataclass
from functools import partial
from typing import Any

from pydantic_ai import DeferredToolRequests, DeferredToolResults, RunContext, ToolCallPart, ToolDenied
from pydantic_ai.capabilities import AbstractCapability

from actonce import ConfigError, Duration, WaitTimeout, current_context
from actonce.integrations.approvals import ApprovalRequest, Approver, ask, with_reason
from actonce.integrations.pydantic_ai import events
from actonce.integrations.pydantic_ai.keys import call_log
from actonce.integrations.pydantic_ai.loops import on_handler_loop
from actonce.integrations.pydantic_ai.waits import is_durable, keep_arguments, next_name

_Decided = tuple[str, bool | ToolDenied]
"""The signal of a call, and the decision on it."""


@dataclass
class Approvals(AbstractCapability[Any]):
    """Has a function decide on each call that requires approval: `run(..., capabilities=[Approvals(approve)])`.

    Args:
        approve: gets one `ApprovalRequest` at a time. Only True approves it, and a text is the reason for a denial. It
            runs again in a replay, so it must get its answer from a wait or a step.

    Raises:
        ConfigError: `approve` is no function, or the agent runs in a task without `ActonceDurability`.
    """

    approve: Approver

    def __post_init__(self) -> None:
        if not callable(self.approve):
            raise ConfigError(f"Approvals({self.approve!r}): pass a function that takes an ApprovalRequest")

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[Any], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        """As in `AbstractCapability`."""
        decisions = [await self._decide(ctx, call) for call in requests.approvals]
        return _results(ctx, requests, decisions) if decisions else None

    async def _decide(self, run: RunContext[Any], call: ToolCallPart) -> _Decided:
        request = partial(ApprovalRequest, tool=call.tool_name, item=call)
        if current_context() is None:
            signal = f"approval:{call.tool_call_id}"
            return signal, _decision(await ask(self.approve, request(arguments=call.args_as_json_str(), signal=signal)))
        if not is_durable(run):
            raise ConfigError("a replay could apply an approval to another call: give the agent ActonceDurability()")
        signal = await _announce(run, call)
        answer = await on_handler_loop(
            lambda _: ask(self.approve, request(arguments=call.args_as_json_str(), signal=signal))
        )
        return signal, _decision(answer)


async def by_signals(
    run: RunContext[Any], requests: DeferredToolRequests, limit: Duration | None
) -> DeferredToolResults:
    """Wait for a signal for each call that needs approval."""
    decisions = await asyncio.gather(*(_decide(run, call, limit) for call in requests.approvals))
    return _results(run, requests, decisions)


def _results(run: RunContext[Any], requests: DeferredToolRequests, decisions: list[_Decided]) -> DeferredToolResults:
    call_log(run).answered({signal: decision is True for signal, decision in decisions})
    pairs = zip(requests.approvals, decisions, strict=True)
    return requests.build_results(approvals={call.tool_call_id: decision for call, (_, decision) in pairs})


async def _decide(run: RunContext[Any], call: ToolCallPart, limit: Duration | None) -> _Decided:
    signal = await _announce(run, call)
    try:
        answer = await on_handler_loop(lambda ctx: ctx.wait_for(signal, timeout=limit, returns=Any))
        return signal, _decision(await with_reason(answer, signal))
    except WaitTimeout:
        return signal, ToolDenied("Nobody approved this tool call in time.")


async def _announce(run: RunContext[Any], call: ToolCallPart) -> str:
    """Name the call's signal, and tell the readers of the task's stream."""
    await keep_arguments(run, call)
    signal = next_name(run, "approval", call_id=call.tool_call_id)
    call_log(run).asking(signal, call.tool_call_id, call.tool_name, call.args or {})
    events.emit_approval(call, signal)
    return signal


def _decision(answer: object) -> bool | ToolDenied:
    if answer is True:
        return True
    return ToolDenied(f"The tool call was denied: {answer}") if isinstance(answer, str) else ToolDenied()
