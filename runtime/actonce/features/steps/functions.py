"""Runs the function of a step, an effect or a poll, and tells the code inside it where it is."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from types import FunctionType, MethodType
from typing import Any
from weakref import WeakKeyDictionary

from actonce.core.blocks import contextmanager
from actonce.core.errors import ConfigError, GateClosed
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.values.typed import return_type
from actonce.core.world import RunAsync
from actonce.features.steps.threads import Reservation

inside: ContextVar[str | None] = ContextVar("actonce_step", default=None)
"""Label of the step whose function runs here, or ""; None where that is not known, as in the threads of a pool."""

skippable: ContextVar[str] = ContextVar("actonce_skippable", default="")
"""Names the code that runs here if a rerun of the handler may skip it; else ""."""

work_around: ContextVar[Callable[[], tuple[str, ...]]] = ContextVar("actonce_work_around", default=tuple)
"""Returns `Debt.within` for an action that the program makes here under its own key."""

may_differ: ContextVar[bool] = ContextVar("actonce_may_differ", default=False)
"""A rerun may give the actions that are made here other input."""

latest: ContextVar[Any] = ContextVar("actonce_latest", default=None)
"""The operation that was made last here, or before this task began; in a worker process, the number of its request."""


@dataclass(slots=True)
class _Worker:
    """The thread of one call of a sync function."""

    run_async: RunAsync | None = None
    is_abandoned: bool = False
    is_running: bool = False


@dataclass(slots=True)
class NotedCalls:
    """See `noting_calls`."""

    has_operation: bool = False
    has_write: bool = False


_noted: ContextVar[NotedCalls | None] = ContextVar("actonce_noted_calls", default=None)
_worker: ContextVar[_Worker | None] = ContextVar("actonce_worker", default=None)
_return_types: WeakKeyDictionary[FunctionType, Any] = WeakKeyDictionary()


@contextmanager
def within(label: str | None) -> Iterator[None]:
    """The function of this step runs here."""
    token = inside.set(label)
    outer = latest.set(None if label else latest.get())
    try:
        yield
    except SystemExit as error:  # of one of several steps at once it would end the process, and the next one's
        raise RuntimeError(f"step {label!r} ended with SystemExit: {error}") from error
    finally:
        inside.reset(token)
        latest.reset(outer)


@contextmanager
def differing() -> Iterator[None]:
    """See `Context.may_differ`."""
    token = may_differ.set(True)
    try:
        yield
    finally:
        may_differ.reset(token)


@contextmanager
def may_be_skipped(what: str) -> Iterator[None]:
    """See `Context.skippable`."""
    token = skippable.set(what)
    try:
        yield
    finally:
        skippable.reset(token)


@contextmanager
def naming_work(name_work: Callable[[], tuple[str, ...]]) -> Iterator[None]:
    """Set `work_around` for a block."""
    token = work_around.set(name_work)
    try:
        yield
    finally:
        work_around.reset(token)


@contextmanager
def noting_calls() -> Iterator[NotedCalls]:
    """Tells whether the block makes an operation or writes to memory, so that a rerun must not skip it."""
    noted = NotedCalls()
    token = _noted.set(noted)
    try:
        yield noted
    finally:
        _noted.reset(token)


def note_call(*, is_write: bool = False) -> None:
    """See `noting_calls`."""
    if (noted := _noted.get()) is not None:
        noted.has_write |= is_write
        noted.has_operation |= not is_write


def check_has_position(call: str) -> None:
    """Raise `ConfigError` if a call without a key could take the place of one that a rerun skips."""
    if skippable.get() and not inside.get():
        raise ConfigError(f"{call} needs a key in {skippable.get()}, which a rerun of the handler may skip")


async def call(
    bridge: ThreadBridge,
    fn: Callable[..., Any],
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    reservation: Reservation | None = None,
) -> Any:
    """`fn(...)`: awaited if it is async, else in a worker thread; an awaitable that it returns is awaited.

    Args:
        reservation: is released when the thread is done, even if that is after the call was given up.
    """
    if inspect.iscoroutinefunction(fn):
        return await fn(*args, **kwargs)
    worker = _Worker()

    def work(run_async: RunAsync) -> Any:
        worker.run_async = run_async
        _worker.set(worker)  # the thread has a context of its own
        worker.is_running = True
        try:
            return fn(*args, **kwargs)
        finally:
            worker.is_running = False  # first: either we see that the call was given up, or it sees this
            if worker.is_abandoned and reservation is not None:
                bridge.world.runner.post(reservation.release)

    try:
        value = await bridge.world.runner.plain(work)
    except BaseException:
        worker.is_abandoned = True
        if reservation is not None:
            reservation.is_lent = worker.is_running
        raise
    if reservation is not None:
        reservation.release()
    return await value if inspect.isawaitable(value) else value


def run_from_thread(default: RunAsync, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
    """Run `function()` on the handler loop, from a sync handler's thread or from one that `call` started.

    Raises:
        GateClosed: this thread's call has timed out, and a retry may be running in its place.
    """
    worker = _worker.get()
    if worker is None or worker.run_async is None:
        return default(function)
    if worker.is_abandoned:
        raise GateClosed(f"this call of step {inside.get()!r} has timed out or was cancelled")
    return worker.run_async(function)


def result_type(fn: Callable[..., Any]) -> Any:
    """`return_type`, cached for functions and methods because every step asks."""
    function = fn.__func__ if isinstance(fn, MethodType) else fn
    if not isinstance(function, FunctionType):
        return return_type(fn)
    if function.__name__ == "<lambda>":
        return None
    if function not in _return_types:
        _return_types[function] = return_type(function)
    return _return_types[function]
