"""Charges model calls to a quota: what the adapters' `quota=` does.

A call reserves one request and an estimate of its tokens, and is corrected by the usage that the provider reports. The
quota may count "tokens", "input_tokens" and "output_tokens"; other units are left alone.

Provider SDKs retry inside one call, where no framework sees it. So the first metered call wraps `send` of the httpx
clients, as tracing libraries do. Inside a metered call, every retry waits for permits of its own, and every response
is reported to `Spend.answered`. `WholeStreams` uses the same wrapper. Elsewhere it only passes the request on.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from contextvars import ContextVar
from types import ModuleType, TracebackType
from typing import Any, Self

from actonce import Context, Spend, current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.cut_streams import check_end
from actonce.integrations.handler_loop import run_async, run_blocking
from actonce.integrations.server_usage import ServerUsage

CHARS_PER_TOKEN = 4
OUTPUT_TOKENS_ESTIMATE = 500
UNKNOWN_MODEL = "(unnamed)"
"""For a model that tells no name. Outside a chat, only the tokens of a call with a name are counted."""

_HTTP_PACKAGES = ("httpx", "httpx2")
_MARK = "__actonce_metered__"

_active: ContextVar[Meter | None] = ContextVar("actonce_meter", default=None)
_whole_streams: ContextVar[WholeStreams | None] = ContextVar("actonce_whole_streams", default=None)


class WholeStreams:
    """The block around a model call. A stream that is opened in it raises `ConnectionError` if it breaks off."""

    def __enter__(self) -> None:
        _wrap_http_clients()
        self.is_open = True
        self.usage = ServerUsage()
        _whole_streams.set(self)  # never reset, because a stream may end in another context

    def __exit__(self, *_: object) -> None:
        self.is_open = False


class Meter:
    """The permits of one model call. Use it with `async with` or `with`, inside the step that makes the call:

        async with Meter("llm", prompt_chars=len(prompt)) as meter:
            response = await model.request(prompt)
            meter.used(adapter_api.read_counts(response.usage))

    It does nothing if `quota` is None, or outside a task.

    Args:
        prompt_chars: the length of the prompt's text, for the estimate.
        max_output_tokens: the call's limit, if it has one.
        has_fallback: another provider may answer in the first one's place, so a failure must not pause the quota.

    Raises:
        ConfigError: on entry, if the agent has no such quota.
    """

    def __init__(
        self,
        quota: str | None,
        *,
        prompt_chars: int = 0,
        max_output_tokens: int | None = None,
        has_fallback: bool = False,
    ) -> None:
        self._has_fallback = has_fallback
        self._quota = quota or ""
        self._is_enabled = quota is not None and current_context() is not None
        self._estimate = _by_unit(prompt_chars // CHARS_PER_TOKEN, max_output_tokens or OUTPUT_TOKENS_ESTIMATE)
        self._units: set[str] = set()
        self._permits = AsyncExitStack()
        self._spend: Spend | None = None
        self._is_watching = False
        """From its entry until a request succeeds. Later requests, as while a stream is read, are somebody else's."""

    def used(self, counts: adapter_api.TokenCounts) -> None:
        """Report the provider's usage. If it reported none, as zeros, the estimate stands."""
        if counts.input_tokens or counts.output_tokens:
            self._correct(counts.input_tokens, counts.output_tokens)

    async def __aenter__(self) -> Self:
        if self._is_enabled:
            await run_async(self._acquire)
            self.watch()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._is_watching = False
        if self._spend is not None:
            await run_async(lambda _: self._release(error))

    def __enter__(self) -> Self:
        if self._is_enabled:
            run_blocking(self._acquire)
            self.watch()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._is_watching = False
        if self._spend is not None:
            run_blocking(lambda _: self._release(error))

    def watch(self) -> None:
        """Count the HTTP requests of this context. Entering does that, unless it happens in another context."""
        _wrap_http_clients()
        self._is_watching = True
        _active.set(self)  # never reset, because a stream may end in another context

    async def _acquire(self, context: Context) -> None:
        if self._spend is not None:
            return
        limits = context.quota_limits(self._quota)
        units: dict[str, Any] = {unit: min(n, limits[unit]) for unit, n in self._estimate.items() if unit in limits}
        self._units = set(units)
        self._spend = await self._permits.enter_async_context(context.quota(self._quota, **units))

    async def _release(self, error: BaseException | None) -> None:
        self._spend = None
        await self._permits.__aexit__(None if error is None else type(error), error, None)

    def _correct(self, input_tokens: int, output_tokens: int) -> None:
        if self._spend is not None:
            usage = _by_unit(input_tokens, output_tokens)
            self._spend.used(**{unit: usage[unit] for unit in self._units})

    async def _answered(self, response: Any) -> None:
        if self._spend is None:
            return
        if self._has_fallback:  # a 429 or a header would make the other provider's requests wait too
            self._spend.answered(503 if response.status_code == 429 else response.status_code, {})
        else:
            self._spend.answered(response.status_code, response.headers)
        if response.is_success:
            self._is_watching = False
        else:
            self._correct(0, 0)
            await self._release(None)

    async def _failed(self, error: Exception, context: Context) -> None:
        if self._spend is None:
            return
        if adapter_api.is_unsent(error):
            self._spend.unsent()
        await self._release(error)


def counts_of_last_call(usage: object) -> adapter_api.TokenCounts:
    """Read PydanticAI's usage for the latest `WholeStreams` of this context, and add the reasoning that it lacks."""
    counts = adapter_api.read_counts(usage)
    block = _whole_streams.get()
    return counts if block is None else block.usage.add_reasoning(counts)


def name_of(model: object) -> str:
    """Return the name by which a framework's model object asks its provider. Each class has its own attribute."""
    for attribute in ("model_name", "model", "model_id", "deployment_name"):
        name = getattr(model, attribute, None)
        if isinstance(name, str) and name:
            return name
    return UNKNOWN_MODEL


def _by_unit(input_tokens: int, output_tokens: int) -> dict[str, int]:
    return {"tokens": input_tokens + output_tokens, "input_tokens": input_tokens, "output_tokens": output_tokens}


def _meter_of(request: Any) -> Meter | None:
    """The meter that pays for this request. An SDK's other requests, as for a token or an image, are not JSON posts."""
    meter = _active.get()
    if meter is None or not meter._is_watching or request.method != "POST":
        return None
    return meter if "json" in request.headers.get("content-type", "") else None


def _checked(package: ModuleType, request: Any, response: Any) -> Any:
    block = _whole_streams.get()
    if block is not None and block.is_open and isinstance(response, package.Response):
        block.usage.read_response(package, request, response)
        check_end(package, request, response, block.usage.read_events)
    return response


def _wrap_http_clients() -> None:
    for name in _HTTP_PACKAGES:
        package = sys.modules.get(name)
        if package is not None and _needs_wrapper(package.Client):
            package.Client.send = _metered_sync(package, package.Client.send)
        if package is not None and _needs_wrapper(package.AsyncClient):
            package.AsyncClient.send = _metered_async(package, package.AsyncClient.send)


def _needs_wrapper(client: Any) -> bool:
    """Return whether a client class has an unwrapped `send`. A test may have replaced the class with a factory."""
    return hasattr(client, "send") and not hasattr(client.send, _MARK)


def _metered_sync(package: ModuleType, send: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(send)
    def metered(client: Any, request: Any, **options: Any) -> Any:
        meter = _meter_of(request)
        if meter is None:
            return _checked(package, request, send(client, request, **options))
        if meter._spend is None:
            run_blocking(meter._acquire)
        try:
            response = send(client, request, **options)
        except Exception as error:
            run_blocking(functools.partial(meter._failed, error))
            raise
        run_blocking(lambda _: meter._answered(response))
        return _checked(package, request, response)

    setattr(metered, _MARK, True)
    return metered


def _metered_async(package: ModuleType, send: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @functools.wraps(send)
    async def metered(client: Any, request: Any, **options: Any) -> Any:
        meter = _meter_of(request)
        if meter is None:
            return _checked(package, request, await send(client, request, **options))
        await run_async(meter._acquire)
        try:
            response = await send(client, request, **options)
        except Exception as error:
            await run_async(functools.partial(meter._failed, error))
            raise
        await run_async(lambda _: meter._answered(response))
        return _checked(package, request, response)

    setattr(metered, _MARK, True)
    return metered
