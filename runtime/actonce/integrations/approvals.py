"""What the adapters' `approve=` functions are given, and how their answers are read."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import anyio
import anyio.to_thread

from actonce import Context, SyncContext, WaitTimeout, current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.handler_loop import run_async


@dataclass(frozen=True, slots=True, kw_only=True)
class ApprovalRequest:
    """A tool call that needs approval, as an approver gets it.

    An approver runs again in a replay, so it must get its answer from a wait or a step. In a sync handler, it can be a
    plain function that blocks.
    """

    tool: str
    arguments: str
    """As the model wrote them, in JSON."""
    signal: str
    """The name of a signal for the answer. No other request of the task has it."""
    item: Any
    """The framework's own object for the call."""


Approver = Callable[[ApprovalRequest], Any]


async def ask(approve: Approver, request: ApprovalRequest) -> Any:
    """The approver's answer. Only True approves, and text is the reason for a denial."""
    try:
        with adapter_api.reading_answer(request.signal):
            if await _may_block(approve):
                own_limiter = anyio.CapacityLimiter(1)  # a wait of days must not use up the shared threads
                answer = await anyio.to_thread.run_sync(approve, request, abandon_on_cancel=True, limiter=own_limiter)
            else:
                answer = approve(request)
            return await with_reason(await answer if inspect.isawaitable(answer) else answer, request.signal)
    except WaitTimeout:
        return "Nobody approved this call in time."


async def with_reason(answer: Any, signal: str) -> Any:
    """A chat's user denies with False, and may have given a reason besides."""
    if answer is False and current_context() is not None:
        return await run_async(lambda context: context.approval_reason(signal)) or False
    return answer


async def _may_block(approve: Approver) -> bool:
    """Whether this is the event loop of a sync handler, whose plain functions wait through its `SyncContext`."""
    if inspect.iscoroutinefunction(approve) or not isinstance(current_context(), Context):
        return False
    return isinstance(await anyio.to_thread.run_sync(current_context), SyncContext)
