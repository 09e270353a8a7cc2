"""Calls the function of a step, an effect or a poll, and tells the code inside it where it is.

`call` awaits an async function, and runs a sync one in a thread. A thread cannot be cancelled, so after a timeout it is
*abandoned*: it runs on, but `run_from_thread` refuses its further calls of `ctx`.

A call of `ctx` must know what surrounds it, such as the step whose function makes it. The context variables of this
module hold that. `Replay` in `attempt.py` copies them into each *operation*, which is a step, effect, post, child or
wait. An *action* is a post, an effect or a child.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from types import FunctionType, MethodType
from typing import Any
from weakref import WeakKeyDictionary

from actonce.core.blocks import contextmanager
from actonce.core.errors import CallInvalid, GateClosed
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.values.typed import return_type
from actonce.core.world import RunAsync
from actonce.features.changes.http import mask_requested_urls
from actonce.features.steps.threads import Reservation

inside: ContextVar[str | None] = ContextVar("actonce_step", default=None)
"""The label of the step whose function runs here, "" outside any step, or None where that is not known.

Set by: `within`, and to "" before a handler is called. The threads of a pool inherit nothing, and so have None.
Read by: most calls of `ctx`.
Needed because: a replay does not call the function of a finished step. So a call in there must be recorded as a part of
that step, or be refused, as a write to memory is.
"""

skippable: ContextVar[str] = ContextVar("actonce_skippable", default="")
"""Describes the code that runs here if a replay may skip it, such as "a node of a durable graph"; otherwise "".

Set by: `may_be_skipped`, which is `ctx.skippable`. The adapter for LangGraph uses it.
Read by: `Replay.declare`, `check_has_position`, and other calls that rely on a full replay, such as writes to memory.
Needed because: a framework resumes behind its finished nodes, so a replay may never come to the calls in them.
"""

work_around: ContextVar[Callable[[], tuple[str, ...]]] = ContextVar("actonce_work_around", default=tuple)
"""A function that names the work *around* this code: a framework's enclosing agent run, nodes and tool calls.

Set by: `naming_work`, for the adapter for LangGraph.
Read by: `Replay._write_record`, which stores the names with an action that the program itself makes in skippable code.
Needed because: if a replay skips a finished node, the names show which actions it has skipped with that node. Those do
not count as left out.
"""

may_differ: ContextVar[bool] = ContextVar("actonce_may_differ", default=False)
"""Whether a replay may give the actions, signals and replies that are made here other input.

Set by: `differing`, which is `ctx.may_differ`.
Read by: `Replay.declare`, `engine/handler/signalling.py`, and the other code that compares input with a record's.
Needed because: other input can fail a replay, and only the program knows where it is harmless, as in a timestamp.
"""

is_optional: ContextVar[bool] = ContextVar("actonce_is_optional", default=False)
"""Whether a replay may leave out the actions that are made here.

Set by: `differing`, where the program itself has called `ctx.may_differ`.
Read by: `Replay.declare`.
Needed because: an adapter also lets the input of a call differ, and must not excuse the call itself by that.
"""

latest: ContextVar[Any] = ContextVar("actonce_latest", default=None)
"""The operation that was made last here, or before this asyncio task began. It is None as a run or a step begins.

In a worker process it is the number of that operation's request.

Set by: `Replay.declare`, for each operation. `within` clears it for the length of a step's function.
Read by: the next `Replay.declare`, which records what its operation follows as that one's *position*. `blocks.py` and
`features/memory/transaction.py` also tell by it where the calling code is.
Needed because: the position tells equal calls apart, such as two of `ctx.uuid()`. Each asyncio task has its own copy of
a context variable, so the positions in one do not depend on how fast the others run.
"""


@dataclass(slots=True)
class _Worker:
    """The thread of one call of a sync function."""

    run_async: RunAsync | None = None
    is_abandoned: bool = False
    is_running: bool = False


@dataclass(slots=True)
class NotedCalls:
    """What the block of `noting_calls` has done."""

    has_operation: bool = False
    has_write: bool = False


_noted: ContextVar[NotedCalls | None] = ContextVar("actonce_noted_calls", default=None)
"""Set by `noting_calls` and filled by `note_call`. It tells `outside_steps.py` whether a replay may skip a call."""
_worker: ContextVar[_Worker | None] = ContextVar("actonce_worker", default=None)
"""Set by `call` in a sync function's thread, so that `run_from_thread` knows whether that thread was abandoned."""
_return_types: WeakKeyDictionary[FunctionType, Any] = WeakKeyDictionary()


@contextmanager
def within(label: str | None) -> Iterator[None]:
    """Mark a block as the function of the step with this label. "" stands for code outside any step."""
    token = inside.set(label)
    outer = latest.set(None if label else latest.get())  # the first operation inside a step follows no other
    try:
        yield
    except SystemExit as error:
        # In one of several parallel steps, this would end the replica's process, and then that of the next owner.
        raise RuntimeError(f"step {label!r} ended with SystemExit: {error}") from error
    except Exception as error:
        if label:  # the error is about to be recorded
            mask_requested_urls(error)
        raise
    finally:
        inside.reset(token)
        latest.reset(outer)


@contextmanager
def differing(*, only_input: bool = False) -> Iterator[None]:
    """See `Context.may_differ`. With `only_input`, a replay must still come to the block's actions."""
    input_token = may_differ.set(True)
    optional_token = is_optional.set(is_optional.get() or not only_input)
    try:
        yield
    finally:
        is_optional.reset(optional_token)
        may_differ.reset(input_token)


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
    """Note whether the block makes an operation or writes to memory. If it does, a replay must not skip it."""
    noted = NotedCalls()
    token = _noted.set(noted)
    try:
        yield noted
    finally:
        _noted.reset(token)


def note_call(*, is_write: bool = False) -> None:
    """Tell an enclosing `noting_calls` of an operation or, with `is_write`, of a write to memory."""
    if (noted := _noted.get()) is not None:
        noted.has_write |= is_write
        noted.has_operation |= not is_write


def check_has_position(call: str) -> None:
    """Raise `CallInvalid` if the order of the calls cannot identify this one. Call it for a call without a key.

    A call without a key takes an unused record of its name, by order if none has its input. Suppose that two nodes of a
    graph each make the step "ask", and that a replay skips the first node. The second node's step could then get the
    first one's result. Inside a step this cannot happen, since a call there looks among that step's records.

    Args:
        call: describes the call in the error.
    """
    if skippable.get() and not inside.get():
        raise CallInvalid(f"{call} needs a key in {skippable.get()}, which a replay of the handler may skip")


def check_function(method: str, name: str, fn: object) -> None:
    """Raise `CallInvalid` unless `ctx.step` or `ctx.effect` was given a function.

    `ctx.effect("pay", pay(order))` has paid before we see it, and each retry of its task would pay again.
    """
    if callable(fn):
        return
    if isinstance(fn, Coroutine):
        fn.close()
        outcome = "Your call of the async function has not run"
    else:
        outcome = "If you have called the function, it has already run, and nothing has recorded that"
    raise CallInvalid(
        f"{method} {name!r} needs a function, not {type(fn).__name__}: write `ctx.{method}({name!r}, function, "
        f"argument)` instead of `ctx.{method}({name!r}, function(argument))`. {outcome}"
    )


async def call(
    bridge: ThreadBridge,
    fn: Callable[..., Any],
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    reservation: Reservation | None = None,
) -> Any:
    """Return the result of `fn(*args, **kwargs)`. A sync function runs in a thread, and any awaitable is awaited.

    Args:
        reservation: the call's place among the step threads. It is released when the thread is done, even if that is
            after the call was abandoned.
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
            # This thread clears `is_running` before it reads `is_abandoned`, and the caller sets `is_abandoned` before
            # it reads `is_running`. So at least one of the two releases the reservation.
            worker.is_running = False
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
    """Return a function's return annotation. It is cached for functions and methods, because every step asks."""
    function = fn.__func__ if isinstance(fn, MethodType) else fn
    if not isinstance(function, FunctionType):
        return return_type(fn)
    if function.__name__ == "<lambda>":
        return None
    if function not in _return_types:
        _return_types[function] = return_type(function)
    return _return_types[function]
