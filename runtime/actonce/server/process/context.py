"""The context of a handler in a worker process. Each call is a request to the real `Context` in the replica.

Functions, types and `retry_on` stay here. Values cross in packed form, and are restored to their types here.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from copy import copy
from datetime import datetime
from functools import partial
from typing import Any, TypeVar

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadInvalid, PayloadTooLarge, StepTimeout
from actonce.core.naming import Key, key_text
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import Packed, has_model, unpack_typed
from actonce.engine.context import Child, Context, SyncContext
from actonce.engine.eager import eager
from actonce.features.effects.function_sink import describe_call
from actonce.features.effects.options import Effect
from actonce.features.quotas.api import Spending
from actonce.features.steps import identity
from actonce.features.steps.api import awaited
from actonce.features.steps.calls import current_task, is_on_loop
from actonce.features.steps.entropy import UUID, Random
from actonce.features.steps.functions import inside, may_be_skipped, result_type
from actonce.features.steps.options import Step, keyed_name, wants_retry
from actonce.features.streams.api import CHECKPOINT, pack_event
from actonce.features.waits.api import Until
from actonce.model.run import Run
from actonce.server.process.link import Callback, Callbacks, Link
from actonce.server.process.memory import WorkerMemory
from actonce.server.process.messages import Function, Scope
from actonce.server.process.quota import WorkerSpending

log = logging.getLogger("actonce.handlers")

_Result = TypeVar("_Result")


class _Declared:
    """A request whose place in the order is fixed, and the type of its answer."""

    def __init__(
        self,
        link: Link,
        number: int,
        *,
        callbacks: Callbacks | None = None,
        convert: Callable[[Any], Any] | None = None,
    ) -> None:
        self._link = link
        self._number = number
        self._callbacks = callbacks
        self._convert = convert or (lambda value: value)

    async def perform(self) -> Any:
        return self._convert(await self._link.perform(self._number, self._callbacks))

    def perform_here(self) -> Any:
        return self._convert(self._link.perform_here(self._number, self._callbacks))


class WorkerContext(Context):
    """See `Context`. It has none of that class's state but the run, which is a copy."""

    def __init__(self, link: Link, run: Run) -> None:
        self._link = link
        self._run = run
        self._sync = None
        self._memory = WorkerMemory(link)

    def _is_on_loop(self) -> bool:
        return is_on_loop(self._link.loop)

    @property
    def in_main_flow(self) -> bool:
        return self._link.is_main_flow()

    # Steps and effects

    def step(self, name: str | Step, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        return self._declare_step(name, fn, args, kwargs).perform()

    def _declare_step(
        self, name: str | Step, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> _Declared:
        options = name if isinstance(name, Step) else Step(name)
        returns = result_type(fn) if options.returns is None else options.returns
        what = f"the result of step {keyed_name(options)!r}"
        callback = Callback(
            fn=fn,
            args=args,
            kwargs=kwargs,
            pack=partial(pack_payload, what, fits=returns),
            wants_retry=partial(_wants_retry, options),
        )
        number = self._link.declare(
            "step",
            self._link.scope(is_step=True, arguments=(args, kwargs)),
            _without_code(options),
            _identify(fn, args, kwargs),
            retries_timeout=_retries_timeout(options),
        )
        convert = partial(_restore, annotation=returns, what=what)
        return _Declared(self._link, number, callbacks={Function.MAIN: callback}, convert=convert)

    async def has_step(self, name: str | Step) -> bool:
        found: bool = await self._ask("has_step", _without_code(name if isinstance(name, Step) else Step(name)))
        return found

    def skippable(self, what: str) -> AbstractContextManager[None]:
        return may_be_skipped(what)

    def patched(self, name: str) -> bool:
        is_new: bool = self._link.call("patched", name)
        return is_new

    def effect(
        self, name: str | Effect, fn: Callable[..., Any], /, *args: Any, **kwargs: Any
    ) -> Coroutine[Any, Any, Any]:
        options = name if isinstance(name, Effect) else Effect(name)
        if not callable(fn):
            raise ConfigError(f"effect {options.name!r} needs a function, not {type(fn).__name__}")
        if options.key is None and not inside.get() and current_task() is None and not self.in_main_flow:
            raise ConfigError(f"effect {options.name!r} needs a key in a thread that the handler started")
        returns = result_type(fn) if options.returns is None else options.returns
        pack = partial(_pack_receipt, options.name, returns)
        callbacks = {Function.MAIN: Callback(fn=fn, args=args, kwargs=kwargs, pack=pack)}
        if options.lookup is not None:
            callbacks[Function.LOOKUP] = Callback(fn=options.lookup, pack=partial(_pack_found, options.name, returns))
        sent = copy(options)
        sent.lookup = None
        sent.returns = Packed
        number = self._link.declare(
            "effect",
            self._link.scope(is_step=True, arguments=(args, kwargs)),
            sent,
            _identify(fn, args, kwargs),
            describe_call(args, kwargs),
            has_lookup=options.lookup is not None,
        )

        def convert(result: Any) -> Any:
            return None if result is None else _restore(result, returns, what=f"the result of effect {options.name!r}")

        return _Declared(self._link, number, callbacks=callbacks, convert=convert).perform()

    def now(self, *, key: object = None) -> Coroutine[Any, Any, datetime]:
        return self._draw("now", key)

    def uuid(self, *, key: object = None) -> Coroutine[Any, Any, UUID]:
        return self._draw("uuid", key)

    def random(self, *, key: object = None) -> Coroutine[Any, Any, Random]:
        return self._draw("random", key)

    def _draw(self, what: str, key: object) -> Coroutine[Any, Any, Any]:
        return self._declare("draw", what, None if key is None else key_text(key)).perform()

    # Waits

    async def sleep(self, duration: Until, *, name: str | None = None) -> None:
        await self._declare_sleep(await self._link.scope_of_wait(), duration, name).perform()

    def _declare_sleep(self, scope: Scope, duration: Until, name: str | None) -> _Declared:
        return _Declared(self._link, self._link.declare("sleep", scope, duration, name))

    async def wait_for(self, name: str, *, timeout: Until | None = None, returns: Any = None) -> Any:  # noqa: ASYNC109
        return await self._declare_wait_for(await self._link.scope_of_wait(), name, timeout, returns).perform()

    def _declare_wait_for(self, scope: Scope, name: str, timeout: Until | None, returns: Any) -> _Declared:
        link = self._link
        convert = partial(_restore, annotation=returns, what=f"the value of signal {name!r}")
        check = Callback(fn=convert, pack=lambda value: pack_payload("the result", None))
        number = link.declare("wait_for", scope, name, timeout, is_typed=returns is not None)
        return _Declared(link, number, callbacks={Function.CHECK: check}, convert=convert)

    async def next_message(self, timeout: Until | None = None) -> Any:  # noqa: ASYNC109
        return await self._declare_next_message(await self._link.scope_of_wait(), timeout).perform()

    def _declare_next_message(self, scope: Scope, timeout: Until | None) -> _Declared:
        number = self._link.declare("next_message", scope, timeout)
        convert = partial(_restore, annotation=self._run.spec.payload_type, what="the payload")
        return _Declared(self._link, number, convert=convert)

    # Children, posts and events

    @eager
    def spawn(
        self,
        kind: str,
        payload: object,
        *,
        key: Key | None = None,
        priority: int = 0,
        delay: Duration | None = None,
        after: Sequence[Child | str] = (),
        conversation: Key | None = None,
    ) -> Coroutine[Any, Any, Child]:
        return self._declare(
            "spawn",
            kind,
            pack_payload("the payload", payload, with_notes=True),
            key=key,
            priority=priority,
            delay=delay,
            after=after if isinstance(after, str | Child) else list(after),
            conversation=conversation,
        ).perform()

    async def gather(self, *tasks: Child | str, return_exceptions: bool = False) -> list[Any]:
        results: list[Any] = await self._declare("gather", *tasks, return_exceptions=return_exceptions).perform()
        return results

    @eager
    def post(self, sink: str, body: object, *, key: Key | None = None) -> Coroutine[Any, Any, Any]:
        return self._declare("post", sink, pack_payload("the body", body), key=key).perform()

    def emit(self, event: object) -> Awaitable[None]:
        self._link.notify("emit", pack_event(event))
        return CHECKPOINT

    # Quotas and threads

    def quota(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        nowait: bool = False,
        priority: int = 0,
        scope: str = "",
        unsent: tuple[type[BaseException], ...] = (),
        **units: int,
    ) -> Spending:
        options = {"timeout": timeout, "nowait": nowait, "priority": priority, "scope": scope, **units}
        return WorkerSpending(self._link, name, unsent=unsent, options=options)

    def quota_limits(self, name: str) -> dict[str, int]:
        limits: dict[str, int] = self._link.call("quota_limits", name)
        return limits

    def from_thread(self, fn: Callable[..., Awaitable[_Result]], /, *args: Any) -> _Result:
        step = inside.get()
        result: _Result = self._link.from_thread(lambda: awaited(step, fn(*args)))
        return result

    def _declare(self, operation: str, /, *args: Any, **kwargs: Any) -> _Declared:
        return _Declared(self._link, self._link.declare(operation, self._link.scope(is_step=True), *args, **kwargs))

    async def _ask(self, operation: str, /, *args: Any, **kwargs: Any) -> Any:
        return await self._link.perform(self._link.declare(operation, self._link.scope(), *args, **kwargs))


class WorkerSyncContext(SyncContext):
    """See `SyncContext`. Create it in the handler's thread."""

    _context: WorkerContext

    def __init__(self, context: WorkerContext) -> None:
        self._context = context
        self._run = context._link.from_thread
        context._sync = self
        context._link.lead()

    @property
    def in_main_flow(self) -> bool:
        return self._context._link.is_main_thread()

    def step(self, name: str | Step, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        declared = self._context._declare_step(name, fn, args, kwargs)
        has_timeout = isinstance(name, Step) and name.timeout_s is not None
        return self._run(declared.perform) if has_timeout else declared.perform_here()

    def _scope(self) -> Scope:
        return self._context._link.scope(is_step=True)

    def sleep(self, duration: Until, *, name: str | None = None) -> None:
        self._context._declare_sleep(self._scope(), duration, name).perform_here()

    def wait_for(self, name: str, *, timeout: Until | None = None, returns: Any = None) -> Any:
        return self._context._declare_wait_for(self._scope(), name, timeout, returns).perform_here()

    def next_message(self, timeout: Until | None = None) -> Any:
        return self._context._declare_next_message(self._scope(), timeout).perform_here()

    def gather(self, *tasks: Child | str, return_exceptions: bool = False) -> list[Any]:
        results: list[Any] = self._context._declare(
            "gather", *tasks, return_exceptions=return_exceptions
        ).perform_here()
        return results


def _restore(packed: Packed, annotation: Any, *, what: str) -> Any:
    return unpack_typed(packed.data, annotation, what=what)


def _without_code(options: Step) -> Step:
    sent = copy(options)
    sent.retry_on = Exception
    sent.returns = Packed
    return sent


def _identify(fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[str, list[int]]:
    found = identity.of_call(fn, args, kwargs)
    return found.digest, [id(one) for one in found.opaque]


def _wants_retry(options: Step, error: Exception) -> bool:
    return options.retries > 0 and wants_retry(options, error)


def _retries_timeout(options: Step) -> bool:
    """Asked in advance, since the timeout happens in the replica. A rule that fails on such an error says no."""
    if options.timeout_s is None:
        return False
    try:
        return _wants_retry(options, StepTimeout(f"step {options.name!r} timed out after {options.timeout_s:g} s"))
    except Exception:
        return False


def _pack_receipt(name: str, returns: Any, result: object) -> bytes:
    try:
        return pack_payload("the receipt", result, with_notes=has_model(returns))
    except (PayloadInvalid, PayloadTooLarge) as error:
        log.warning("effect %s is done, but its receipt is None: %s; let it return an id, or plain data", name, error)
        return pack_payload("the receipt", None)


def _pack_found(name: str, returns: Any, found: object) -> bytes:
    """What a lookup found must not become None, which says that the effect did not happen."""
    try:
        return pack_payload("the receipt", found, with_notes=has_model(returns))
    except (PayloadInvalid, PayloadTooLarge) as error:
        raise PayloadInvalid(f"the lookup of effect {name!r} must return plain or typed data: {error}") from None
