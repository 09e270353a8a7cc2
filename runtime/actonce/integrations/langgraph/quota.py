"""Charges the model calls of a run to a quota, through LangChain's callbacks."""

from __future__ import annotations

import asyncio  # noqa: TID251 - LangGraph runs on asyncio alone
from functools import partial
from typing import Any

from langchain_core.callbacks import BaseCallbackHandler

from actonce import ConfigError
from actonce.engine.handler import adapter_api
from actonce.integrations.langgraph.playback import Playback
from actonce.integrations.langgraph.run import Run
from actonce.integrations.metering import Meter


class Charges:
    """The model calls of one run that are under way.

    It takes two handlers. In a sync call, LangChain runs an async handler in another context, and only an async one can
    wait for permits in an async call.
    """

    def __init__(self, run: Run, quota: str) -> None:
        run.context.quota_limits(quota)  # an unknown quota fails before the graph starts
        self.handlers = [_Watch(self), _Pay(self)]
        self._run = run
        self._quota = quota
        self._meters: dict[object, Meter] = {}
        self._begun_on_loop: set[object] = set()

    def watch(self, call: object, prompt_chars: int, parameters: dict[str, Any]) -> None:
        """A call begins in this context."""
        limit = parameters.get("max_completion_tokens") or parameters.get("max_tokens")
        meter = Meter(self._quota, prompt_chars=prompt_chars, max_output_tokens=limit if type(limit) is int else None)
        meter.watch()
        self._meters[call] = meter
        if self._run.is_on_loop():
            self._begun_on_loop.add(call)
        elif not _is_async():  # in a sync call, LangChain would only log the async handler's `QuotaSpent`
            meter.__enter__()

    async def acquire(self, call: object) -> None:
        """Wait for the call's permits."""
        if call not in self._meters:
            return
        if call in self._begun_on_loop and not self._run.is_on_loop():
            del self._meters[call]
            raise ConfigError("a sync model call in an async node cannot wait for a quota: use `await model.ainvoke`")
        await self._run.on_loop(self._meters[call].__aenter__)

    async def release(self, call: object, *, usage: object = None, error: BaseException | None) -> None:
        """The call has ended."""
        meter = self._meters.pop(call, None)
        if meter is not None:
            meter.used(adapter_api.read_counts(usage))
            await self._run.on_loop(partial(meter.__aexit__, None if error is None else type(error), error, None))

    async def close(self) -> None:
        """Release the permits of calls that were cancelled, which LangChain does not report."""
        for call in list(self._meters):
            await self.release(call, error=TimeoutError("the call was abandoned"))


class _Handler(BaseCallbackHandler):
    run_inline = True
    raise_error = True
    ignore_chain = True
    ignore_agent = True

    def __init__(self, charges: Charges) -> None:
        self._charges = charges


class _Watch(_Handler):
    def on_chat_model_start(self, serialized: Any, messages: Any, *, run_id: object, **options: Any) -> None:
        if serialized and serialized.get("id") == Playback.lc_id():
            return
        chars = sum(len(message.text) for prompt in messages for message in prompt)
        self._charges.watch(run_id, chars, options.get("invocation_params") or {})

    def on_llm_start(self, serialized: Any, prompts: list[str], *, run_id: object, **options: Any) -> None:
        self._charges.watch(run_id, sum(map(len, prompts)), options.get("invocation_params") or {})


class _Pay(_Handler):
    run_inline = False  # after an inline handler's error, LangChain never awaits the coroutines of the others

    async def on_chat_model_start(self, *_: Any, run_id: object, **options: Any) -> None:
        await self._charges.acquire(run_id)

    async def on_llm_start(self, *_: Any, run_id: object, **options: Any) -> None:
        await self._charges.acquire(run_id)

    async def on_llm_end(self, response: Any, *, run_id: object, **options: Any) -> None:
        await self._charges.release(run_id, usage=_usage(response), error=None)

    async def on_llm_error(self, error: BaseException, *, run_id: object, **options: Any) -> None:
        await self._charges.release(run_id, error=error)


def _is_async() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _usage(response: Any) -> object:
    """Find the call's usage. Each of several choices repeats the usage of the whole call."""
    for choices in response.generations:
        for choice in choices:
            if usage := getattr(getattr(choice, "message", None), "usage_metadata", None):
                return usage
    return (response.llm_output or {}).get("token_usage")
