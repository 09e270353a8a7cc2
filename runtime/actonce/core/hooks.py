"""Runs a function of the user inside the hooks of `Agent.around`, in the thread in which that function runs."""

from __future__ import annotations

import asyncio  # noqa: TID251 - asks whether the task of a call is cancelled
import inspect
import logging
import threading  # noqa: TID251 - asks in which thread a call is made
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial, wraps
from typing import Any, Literal, cast

from actonce.core.errors import ConfigError, NonRetryable, SinkRefused, SinkUnknown, StepsChanged, told
from actonce.core.values.annotations import signature

log = logging.getLogger("actonce.handlers")

CallType = Literal["attempt", "step", "effect", "function"]


class HandlerRestarts(StepsChanged):
    """Ends a run that starts again at once, as when it asks a changed question again. The task has not failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """What a hook of `Agent.around` is told about the function that is about to run."""

    type: CallType
    """"attempt" for a handler, "step", "effect", or "function" for any other, such as a tool or a poll."""
    name: str
    """The kind of the task, or the name of the step, the effect or the function."""
    task: str
    """The task's id."""
    kind: str
    """The kind of the task."""
    attempt: int
    """As `Context.attempt`."""
    conversation: str | None
    """The key of the task's conversation, if it is a turn."""
    payload: Any = field(repr=False)
    """The task's payload, as its handler got it. None where there is no handler, as in a poll."""
    is_async: bool
    """It runs on an event loop, which the hook must not block."""
    is_nested: bool
    """Another call in the same thread encloses it, as a sync handler encloses its sync steps."""


Hook = Callable[[Call], Generator[None] | AsyncGenerator[None]]
_Entered = Generator[None] | AsyncGenerator[None]

_enclosing_threads: ContextVar[tuple[int, ...]] = ContextVar("actonce_hooked_threads", default=())


def check_hook(hook: Any) -> None:
    """Raise `ConfigError` unless this is a generator function of one argument."""
    if not inspect.isgeneratorfunction(hook) and not inspect.isasyncgenfunction(hook):
        raise ConfigError(f"{hook!r} is no hook: write a function that yields once, without @contextmanager")
    try:
        signature(hook).bind(None)
    except TypeError as error:
        raise ConfigError(f"{hook!r} is no hook: called with the call: {error}") from None


def name_of(function: object) -> str:
    """Of a hook or a hooked function, which may be a `partial` or a callable object."""
    while isinstance(function, partial):
        function = function.func
    return str(getattr(function, "__name__", type(function).__name__))


@dataclass(slots=True, kw_only=True)
class Hooks:
    """The hooks of one attempt. An agent without hooks has no such object, and so pays nothing."""

    hooks: Sequence[Hook]
    task: str
    kind: str
    attempt: int
    conversation: str | None
    payload: Any = field(default=None, repr=False)

    def wrap(self, type: CallType, name: str, function: Callable[..., Any], *, is_async: bool = False) -> Any:
        """`function` inside the hooks. If a sync one returns an awaitable, they are entered again around that.

        Args:
            is_async: it is called on the event loop, although it may not look like a coroutine function.
        """

        @wraps(function, updated=())
        def call_sync(*args: Any, **kwargs: Any) -> Any:
            value = _Passage(self, type, name).call(partial(function, *args, **kwargs))
            return _Passage(self, type, name, has_begun=True).finish(value) if inspect.isawaitable(value) else value

        @wraps(function, updated=())
        async def call_async(*args: Any, **kwargs: Any) -> Any:
            return await _Passage(self, type, name).call_async(partial(function, *args, **kwargs))

        return call_async if is_async or inspect.iscoroutinefunction(function) else call_sync


current_hooks: ContextVar[Hooks | None] = ContextVar("actonce_hooks", default=None)
"""For code that knows no run, such as a sink or an adapter."""


def hooked[Function: Callable[..., Any]](function: Function, *, name: str | None = None) -> Function:
    """`function` inside the running task's hooks, for a thread of your own: `await asyncio.to_thread(hooked(load))`.

    Outside a task, or for an agent without hooks, this is `function` itself. See `Agent.around`.

    Args:
        name: for `Call.name`. It defaults to the function's.
    """
    hooks = current_hooks.get()
    return function if hooks is None else cast(Function, hooks.wrap("function", name or name_of(function), function))


class _Passage:
    """One call's way through the hooks, in and out. The first error stands, whatever a hook makes of it."""

    def __init__(self, hooks: Hooks, type: CallType, name: str, *, has_begun: bool = False) -> None:
        self._hooks = hooks
        self._type = type
        self._name = name
        self._has_begun = has_begun
        self._error: BaseException | None = None
        self._culprit: Hook | None = None
        """The hook that has raised `_error`, if the function has not."""

    def call(self, function: Callable[[], Any]) -> Any:
        call = self._describe(is_async=False)
        token = _enclosing_threads.set((*_enclosing_threads.get(), threading.get_ident()))
        entered: list[tuple[Hook, Any]] = []
        value = None
        for hook in self._hooks.hooks:
            if self._error is None and inspect.isgeneratorfunction(hook):
                one = hook(call)
                if self._advance(hook, one):
                    entered.append((hook, one))
        if self._error is None:
            self._has_begun = True
            try:
                value = function()
            except BaseException as error:
                self._error = error
        for hook, one in reversed(entered):
            if self._advance(hook, one):
                self._yielded_again(hook)
        _enclosing_threads.reset(token)
        if self._error is not None and inspect.iscoroutine(value):
            value.close()
        return self._outcome(value)

    async def call_async(self, function: Callable[[], Any]) -> Any:
        call = self._describe(is_async=True)
        enclosing = _enclosing_threads.get()
        _enclosing_threads.set((*enclosing, threading.get_ident()))
        entered: list[tuple[Hook, _Entered]] = []
        value = None
        for hook in self._hooks.hooks:
            if self._error is None:
                one = hook(call)
                if await self._advance_any(hook, one):
                    entered.append((hook, one))
        if self._error is None:
            self._has_begun = True
            try:
                value = function()
                value = await value if inspect.isawaitable(value) else value
            except GeneratorExit:  # it is being collected, in any thread
                raise
            except BaseException as error:
                self._error = error
        for hook, one in reversed(entered):
            if await self._advance_any(hook, one):
                self._yielded_again(hook)
        _enclosing_threads.set(enclosing)
        return self._outcome(value)

    async def finish(self, awaitable: Awaitable[Any]) -> Any:
        """Await what a sync function has returned."""
        try:
            return await self.call_async(lambda: awaitable)
        finally:
            if inspect.iscoroutine(awaitable):
                awaitable.close()  # if a hook has kept it from starting

    def _describe(self, *, is_async: bool) -> Call:
        hooks = self._hooks
        return Call(
            type=self._type,
            name=self._name,
            task=hooks.task,
            kind=hooks.kind,
            attempt=hooks.attempt,
            conversation=hooks.conversation,
            payload=hooks.payload,
            is_async=is_async,
            is_nested=threading.get_ident() in _enclosing_threads.get(),
        )

    def _advance(self, hook: Hook, generator: Generator[None]) -> bool:
        """Run a hook up to its `yield`, or from there with the error, if any. True if it has yielded."""
        trace = self._error.__traceback__ if self._error is not None else None
        shown = _as_shown(self._error)
        try:
            next(generator) if shown is None else generator.throw(shown)
        except StopIteration:
            return False
        except BaseException as error:
            self._raised(hook, self._error if self._error is not None and error is shown else error, trace)
            return False
        return True

    async def _advance_any(self, hook: Hook, generator: _Entered) -> bool:
        """As `_advance`, for a hook that may be async."""
        if isinstance(generator, Generator):
            return self._advance(hook, generator)
        trace = self._error.__traceback__ if self._error is not None else None
        shown = _as_shown(self._error)
        try:
            await (anext(generator) if shown is None else generator.athrow(shown))
        except StopAsyncIteration:
            return False
        except GeneratorExit:
            raise
        except BaseException as error:
            self._raised(hook, self._error if self._error is not None and error is shown else error, trace)
            return False
        return True

    def _raised(self, hook: Hook, error: BaseException, trace: Any) -> None:
        first = self._error
        if first is not None and error is first:
            first.with_traceback(trace)
        elif first is None or not isinstance(error, Exception) or _is_withdrawn(first):
            self._error = error
            self._culprit = hook
        elif error.__cause__ is not first or not isinstance(first, StopIteration | StopAsyncIteration):
            text = "task %s: the hook %s raised %s, but the earlier error of %r stands"
            log.warning(text, self._hooks.task, name_of(hook), told(error), self._name)

    def _yielded_again(self, hook: Hook) -> None:
        self._raised(hook, ConfigError(f"the hook {name_of(hook)} yields twice: a call is made only once"), None)

    def _outcome(self, value: Any) -> Any:
        """To an effect, a hook's error says only whether the function was called."""
        error = self._error
        self._error = None  # its traceback holds this object
        if error is None:
            return value
        if self._type != "effect" or self._culprit is None or not isinstance(error, Exception):
            raise error
        reason = f"the hook {name_of(self._culprit)} raised {told(error)}"
        if self._has_begun:
            raise SinkUnknown(reason) from error
        raise SinkRefused(reason, permanent=isinstance(error, NonRetryable)) from error


def _as_shown(error: BaseException | None) -> BaseException | None:
    """What a hook gets. A run that only starts again looks cancelled, as one that is unloaded does."""
    is_in_group = isinstance(error, BaseExceptionGroup) and error.split(HandlerRestarts)[1] is None
    return asyncio.CancelledError() if is_in_group or isinstance(error, HandlerRestarts) else error


def _is_withdrawn(error: BaseException) -> bool:
    """Whether this is a cancellation that nobody wants any more, as after an `asyncio.timeout` of the hook."""
    if not isinstance(error, asyncio.CancelledError):
        return False
    try:
        task = asyncio.current_task()
    except RuntimeError:
        return False
    return task is not None and not task.cancelling()
