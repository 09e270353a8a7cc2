"""The durable waits of an agent run: PydanticAI's external events, and pauses between model requests."""

from __future__ import annotations

import asyncio  # noqa: TID251 - sleeps on the loop of the agent's run
import json
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import timedelta
from typing import Any

from pydantic import TypeAdapter
from pydantic_ai import RunContext, ToolCallPart
from pydantic_ai.external_events import ExternalEventError, ExternalEventWaiter

from actonce import ConfigError, Step, WaitTimeout
from actonce.integrations.pydantic_ai.backend import run_step
from actonce.integrations.pydantic_ai.keys import current_attempt, running_context, shortened
from actonce.integrations.pydantic_ai.loops import bound_to_this_loop, on_handler_loop
from actonce.integrations.pydantic_ai.state import deps_of

SIGNAL_BYTES_MAX = 100

_JSON = TypeAdapter[Any](Any)
_run: ContextVar[RunContext[Any]] = ContextVar("actonce_pydantic_ai_run")
_calls: ContextVar[dict[int, dict[str, ToolCallPart]]] = ContextVar("actonce_pydantic_ai_calls")
"""The run's tool calls, by the number of the model request and by id."""


@contextmanager
def waits_of(run: RunContext[Any]) -> Iterator[None]:
    """The block in which waits belong to this agent run."""
    token = _run.set(run)
    calls = _calls.set({})
    try:
        yield
    finally:
        _calls.reset(calls)
        _run.reset(token)


def note_call(run: RunContext[Any], call: ToolCallPart) -> None:
    """An external event may approve this call, and its waiter is not told which calls it is for."""
    if is_durable(run):
        _calls.get().setdefault(run.run_step, {})[call.tool_call_id] = call


def current_run() -> RunContext[Any] | None:
    """That of the innermost `waits_of`."""
    return _run.get(None)


def is_durable(run: RunContext[Any]) -> bool:
    """Whether this is inside `waits_of` for that run."""
    current = current_run()
    return current is not None and current.run_id == run.run_id


async def sleep(seconds: float) -> None:
    """Sleep durably, unless a step encloses the agent run."""
    if running_context().in_step:
        await asyncio.sleep(seconds)
        return
    name = next_name(_run.get(), "model")
    await on_handler_loop(lambda ctx: ctx.sleep(max(seconds, 0), name=name))


class SignalWaiter(ExternalEventWaiter):
    """Waits for an external event as for a signal. The resume token names the task and the signal."""

    async def wait(
        self,
        name: str,
        *,
        ask: Callable[[str], Awaitable[Any]],
        timeout: timedelta | None,  # noqa: ASYNC109
    ) -> Any:
        """As in `ExternalEventWaiter`."""
        run = _run.get()
        calls = _calls.get()
        for call in list(calls[max(calls)].values()) if calls else ():
            await keep_arguments(run, call)
        signal = next_name(run, name.replace("@", "_"))
        token = f"{signal}@{running_context().task}"

        async def call_ask() -> Any:
            return await ask(token)

        answer = await run_step("ask", signal, bound_to_this_loop(call_ask), state=deps_of(run))
        if answer is not None:
            return answer
        try:
            return await on_handler_loop(lambda ctx: ctx.wait_for(signal, timeout=timeout, returns=Any))
        except WaitTimeout as error:
            raise ExternalEventError(f"No resolution arrived within {timeout}.") from error


async def keep_arguments(run: RunContext[Any], call: ToolCallPart) -> None:
    """A hook may write other arguments in a replay. The call then gets back those that were put up for approval."""

    async def arguments() -> str:
        return _JSON.dump_json(call.args).decode()

    context = running_context()
    if not context.in_step and context.patched("actonce 0.4"):
        step = Step("approval request", key=next_name(run, "call", call_id=call.tool_call_id))
        shown = await on_handler_loop(lambda ctx: ctx.step(step, arguments))
        if shown != await arguments():
            call.args = json.loads(shown)


def split_token(token: str) -> tuple[str, str]:
    """The task id and the signal name in a resume token: `client.signal(*split_token(token), answer)`.

    Raises:
        ConfigError: an Actonce task did not hand out this token.
    """
    signal, _, task = token.partition("@")
    if not signal or not task:
        raise ConfigError(f"{token!r} is not the resume token of an Actonce task")
    return task, signal


def next_name(run: RunContext[Any], what: str, *, call_id: str | None = None) -> str:
    """Each wait has a name of its own, so that a second answer to one question cannot answer the next."""
    return shortened(f"{what}:{current_attempt().next_key(run, what, call_id=call_id)}", SIGNAL_BYTES_MAX)
