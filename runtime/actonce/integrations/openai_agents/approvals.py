"""Decides on the tool calls that interrupted a run. The run's state is not stored: a replay arrives at it again."""

from __future__ import annotations

import re
from collections import defaultdict
from itertools import count
from typing import Any

import anyio

from actonce import ConfigError, Context, Duration, Step, current_context
from actonce.integrations.approvals import ApprovalRequest, Approver, ask
from actonce.integrations.events import approval_event, emit
from actonce.integrations.openai_agents.scopes import digest
from actonce.integrations.past_calls import CallLog

_USABLE_ID = re.compile(r"[\w-]{1,64}", re.ASCII)


async def wait_for_approval(request: ApprovalRequest, timeout: Duration | None = None) -> Any:  # noqa: ASYNC109
    """Wait durably for the request's signal, and return its value. It is the default of `run(approve=...)`.

    Raises:
        WaitTimeout: no signal came in time.
        ConfigError: no task runs here.
    """
    context = current_context()
    if not isinstance(context, Context):
        raise ConfigError(f"tool {request.tool!r} needs approval, and only a task can wait for one: pass approve=")
    return await context.wait_for(request.signal, timeout=timeout)


class Signals:
    """Names the signals of one attempt.

    Some models repeat their call ids, and parallel runs ask in any order. So a step records which call a name is for.
    """

    def __init__(self) -> None:
        self._calls: dict[str, str | None] = {}
        """Signal -> the digest of its call; None once this attempt has used it."""
        self._locks: dict[str, anyio.Lock] = defaultdict(anyio.Lock)

    async def take(self, name: str, call: str) -> str:
        """The first of `name`, `name.2` and so on that no other call has."""
        numbers = count(2)
        signal = name
        while True:
            async with self._locks[signal]:
                if signal not in self._calls:
                    self._calls[signal] = await _recorded_call(signal, call)
                if self._calls[signal] == call:
                    self._calls[signal] = None
                    return signal
            signal = f"{name}.{next(numbers)}"


async def _recorded_call(signal: str, call: str) -> str:
    async def given() -> str:
        return call

    context = current_context()
    if not isinstance(context, Context) or context.in_step or not context.patched("actonce 0.4"):
        return call
    return str(await context.step(Step("approval request", key=signal), given))


async def decide(result: Any, approve: Approver, *, signals: Signals, run: str, calls: CallLog) -> Any:
    """The `RunState` of an interrupted run, with every request approved or rejected."""
    requests = [await _request(item, signals, run) for item in result.interruptions]
    for request in requests:
        calls.asking(request.signal, request.item.call_id, request.tool, request.arguments)
        emit(approval_event(request.signal, request.item.call_id, request.tool, request.arguments))
    state = result.to_state()
    approved = {}
    for request in requests:
        answer = await ask(approve, request)
        approved[request.signal] = answer is True
        if answer is True:
            state.approve(request.item)
        else:
            state.reject(request.item, rejection_message=answer if answer and isinstance(answer, str) else None)
    calls.answered(approved)
    return state


async def _request(item: Any, signals: Signals, run: str) -> ApprovalRequest:
    call_id = item.call_id or ""
    name = call_id if _USABLE_ID.fullmatch(call_id) else digest(call_id)
    signal = await signals.take(f"approval:{name}", digest(run, item.name, item.arguments))
    return ApprovalRequest(tool=item.name or "", arguments=item.arguments or "", signal=signal, item=item)
