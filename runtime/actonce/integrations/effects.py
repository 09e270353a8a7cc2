"""The marker that makes a framework's tool an effect. It is the same for every adapter."""

from __future__ import annotations

import functools
import inspect
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Literal, TypeVar, overload

import anyio.from_thread
import anyio.lowlevel

from actonce import ConfigError, Context, Effect, SyncContext, current_context
from actonce.integrations.handler_loop import run_async, run_blocking
from actonce.integrations.lost_answers import doubting

_Function = TypeVar("_Function", bound=Callable[..., Any])
OnDoubt = Literal["raise", "ask", "resend", "skip"]

_MARK = "__actonce_effect__"
_RUN_CONTEXTS = {
    ("pydantic_ai", "RunContext"),
    ("agents", "RunContextWrapper"),
    ("langgraph", "Runtime"),
    ("langgraph", "ToolRuntime"),
}
"""The package and the name of each class in which a framework tells a tool of its run."""


@dataclass(slots=True)
class _ToolCall:
    key: str
    counts: Counter[str] = field(default_factory=Counter)

    def next_key(self, name: str) -> str:
        """A tool may call a marked helper several times."""
        self.counts[name] += 1
        return self.key if self.counts[name] == 1 else f"{self.key}#{self.counts[name]}"


_tool_call: ContextVar[_ToolCall | None] = ContextVar("actonce_tool_call", default=None)


@contextmanager
def tool_call(key: str) -> Iterator[None]:
    """For adapters: the block in which one call of a tool runs.

    Args:
        key: equal in every replay of this call, and different from that of any other call in the task. Some models
            reuse the ids of their tool calls, so include the position of the model's response.
    """
    token = _tool_call.set(_ToolCall(key))
    try:
        with guarding_tool():
            yield
    finally:
        _tool_call.reset(token)


def guarding_tool() -> AbstractContextManager[None]:
    """For adapters: the block around a tool and its error handling, which ends before their outcome is recorded.

    Raises:
        EffectInDoubt: a repeat of an effect in doubt was refused, and a catch-all has taken that error.
    """
    context = current_context()
    return nullcontext() if context is None else context._repeat_guard.tool()


@dataclass(frozen=True, slots=True, kw_only=True)
class EffectCall:
    """One call of a marked function."""

    name: str
    options: Callable[..., Effect]
    """Makes its `Effect` from the remaining options, such as `key`."""
    function: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]


Performer = Callable[[EffectCall, Context], Awaitable[Any]]

_performer: ContextVar[Performer | None] = ContextVar("actonce_effect_performer", default=None)


@contextmanager
def performing(performer: Performer) -> Iterator[None]:
    """For an adapter that chooses keys and stores results itself: in this block, it makes the marked calls."""
    token = _performer.set(performer)
    try:
        yield
    finally:
        _performer.reset(token)


def make_effect(
    context: Context | SyncContext,
    options: Effect,
    function: Callable[..., Any],
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
) -> Any:
    """Call `context.effect`. An input that holds a framework's run context may differ, as its ids do in each run."""
    with context.may_differ() if any(map(_is_run_context, (*args, *kwargs.values()))) else nullcontext():
        return context.effect(options, function, *args, **kwargs)


def _is_run_context(value: object) -> bool:
    is_config = isinstance(value, dict) and "configurable" in value  # LangGraph's
    classes = ((one.__module__.partition(".")[0], one.__name__) for one in type(value).__mro__)
    return is_config or not _RUN_CONTEXTS.isdisjoint(classes)


def is_effect(function: object) -> bool:
    """Whether `effect` has marked this function."""
    return getattr(function, _MARK, False) is True


@overload
def effect(function: _Function, /) -> _Function: ...
@overload
def effect(
    *,
    name: str | None = None,
    on_doubt: OnDoubt | None = None,
    lookup: Callable[[str], Any] | None = None,
    timeout: str | float | None = None,
) -> Callable[[_Function], _Function]: ...
def effect(
    function: Callable[..., Any] | None = None,
    /,
    *,
    name: str | None = None,
    on_doubt: OnDoubt | None = None,
    lookup: Callable[[str], Any] | None = None,
    timeout: str | float | None = None,
) -> Any:
    """Make a tool an effect, so that it is not repeated if its replica dies while it runs.

    Put it on the plain function, sync or async, below the framework's own decorator. In a task, each call goes through
    `Context.effect`, and can read `actonce.idempotency_key()`. Outside a task, the function is simply called.

    Once a call is in doubt, its task begins no effect with the same name or the same arguments, unless the code that
    catches the error names `EffectInDoubt`. So no retry, fallback or model acts twice. In an exact agent, a call is
    also in doubt if the function raises an error that comes from a timeout or a reset connection.

    Args:
        name: the effect's name. It defaults to the function's.
        on_doubt, lookup, timeout: as in `Effect`.

    Raises:
        ConfigError: an option is invalid, or the marker is on something other than a plain function.
    """

    def mark(function: Callable[..., Any]) -> Callable[..., Any]:
        _check_plain(function)
        options = functools.partial(
            Effect, name or function.__name__, on_doubt=on_doubt, lookup=lookup, timeout=timeout
        )
        marked = _Marked(function=function, name=options().name, options=options)

        @functools.wraps(function)
        def call_sync(*args: Any, **kwargs: Any) -> Any:
            return marked.call_sync(args, kwargs)

        @functools.wraps(function)
        async def call_async(*args: Any, **kwargs: Any) -> Any:
            return await marked.call_async(args, kwargs)

        wrapper = call_async if inspect.iscoroutinefunction(function) else call_sync
        setattr(wrapper, _MARK, True)
        return wrapper

    return mark if function is None else mark(function)


def _check_plain(function: object) -> None:
    if not inspect.isroutine(function):
        raise ConfigError(
            f"@effect needs a plain function, not {type(function).__name__}: put it below the framework's decorator"
        )
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise ConfigError("@effect cannot mark a generator: an effect has one result")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Marked:
    function: Callable[..., Any]
    name: str
    options: Callable[..., Effect]

    def call_sync(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        context = current_context()
        if context is None:
            return self.function(*args, **kwargs)
        function = self._function_in(context)
        if performer := _performer.get():
            return run_blocking(functools.partial(performer, self._describe(function, args, kwargs)))
        options = self._next_options()
        with context._repeat_guard.effect(options):
            if isinstance(context, SyncContext):
                return make_effect(context, options, function, args, kwargs)
            return run_blocking(lambda ctx: make_effect(ctx, options, function, args, kwargs))

    async def call_async(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        context = current_context()
        if context is None:
            return await self.function(*args, **kwargs)
        function = self._function_in(context)
        if not isinstance(context, Context):
            function = _bound_to_this_loop(function)
        if performer := _performer.get():
            return await run_async(functools.partial(performer, self._describe(function, args, kwargs)))
        options = self._next_options()
        with context._repeat_guard.effect(options):
            return await run_async(lambda ctx: make_effect(ctx, options, function, args, kwargs))

    def _function_in(self, context: Context | SyncContext) -> Callable[..., Any]:
        """Released programs retry after a timeout, so only an exact agent takes that for a doubt."""
        return doubting(self.function) if context._is_exact else self.function

    def _describe(self, function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> EffectCall:
        return EffectCall(name=self.name, options=self.options, function=function, args=args, kwargs=kwargs)

    def _next_options(self) -> Effect:
        """Without an adapter there is no key, and the effect is identified as any other."""
        call = _tool_call.get()
        return self.options(key=None if call is None else call.next_key(self.name))


def _bound_to_this_loop(function: Callable[..., Any]) -> Callable[..., Any]:
    """A sync function that runs `function` on the current event loop, to which its connections may belong."""
    token = anyio.lowlevel.current_token()

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        return anyio.from_thread.run(functools.partial(function, *args, **kwargs), token=token)

    return call
