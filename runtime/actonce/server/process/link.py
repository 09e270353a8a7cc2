"""One attempt's requests to the replica, in the worker, and the calls of its functions that come back."""

from __future__ import annotations

import asyncio  # noqa: TID251 - serves the handler's tasks in a worker process
import inspect
import math
import sys
import threading  # noqa: TID251 - serves the handler's threads in a worker process
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from itertools import count
from queue import SimpleQueue
from typing import Any
from weakref import WeakKeyDictionary

import anyio
import anyio.to_thread

from actonce.core.blocks import contextmanager
from actonce.core.errors import ConfigError, GateClosed, SinkRefused
from actonce.core.handler_source import HandlerSource
from actonce.core.world import nothing
from actonce.features.effects.function_sink import with_idempotency_key
from actonce.features.replay import identity
from actonce.features.replay.identity import MAIN_BRANCH, THREAD_BRANCH, Branch
from actonce.features.replay.parallel.timers import Timers
from actonce.features.steps.api import awaited
from actonce.features.steps.calls import count_cancel_requests, current_task, is_on_loop
from actonce.features.steps.diagnostics import traceback_of
from actonce.features.steps.functions import inside, is_optional, latest, may_differ, note_call, skippable, within
from actonce.features.waits.api import HandlerStopped
from actonce.server.process import messages
from actonce.server.process.errors import ErrorTable
from actonce.server.process.messages import Function, Invoke, Mode, Reply, Returned, Scope
from actonce.server.real_world import steady_now
from actonce.server.tracing import continuing_trace

_invocation = ContextVar("actonce_invocation", default=0)
_numbers = count(1)
"""Shared by all attempts, so that a late reply to an earlier one finds no request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Callback:
    """A function that the replica may call during a request."""

    fn: Callable[..., Any]
    pack: Callable[[Any], bytes]
    args: tuple[Any, ...] = ()
    kwargs: Mapping[str, Any] | None = None
    wants_retry: Callable[[Exception], bool] = lambda error: False
    sends_traceback: bool = False
    on_begin: Callable[[], None] = nothing
    """Called before `fn`. Its error takes the place of the call."""
    on_end: Callable[[], None] = nothing
    """Called before the result or the error of `fn` is sent."""

    def call(self, invoke: Invoke) -> Any:
        """Raises `SinkRefused` instead if the gate has closed since the replica passed it."""
        if steady_now() >= invoke.until:
            raise SinkRefused("the worker process was too late to call the function")
        self.on_begin()
        return self.fn(*self.args, *invoke.args, **(self.kwargs or {}))


Callbacks = Mapping[Function, Callback]


class Link:
    """Any thread may use it."""

    def __init__(
        self,
        *,
        send: Callable[[messages.FromWorker], None],
        loop: asyncio.AbstractEventLoop,
        home: str,
        source: HandlerSource,
    ) -> None:
        self._source = source
        self._send = send
        self.loop = loop
        self.errors = ErrorTable(home=home, is_worker=True)
        self._lock = threading.RLock()
        self._is_closed = False
        self._inboxes: dict[int, Callable[[Reply | Invoke], None]] = {}
        self._scopes: dict[int, anyio.CancelScope] = {}
        self._abandoned: set[int] = set()
        self._threads: set[object] = set()
        self._limiter = anyio.CapacityLimiter(math.inf)
        self._main: object = None
        self._branches: WeakKeyDictionary[asyncio.Task[Any], tuple[Branch, int]] = WeakKeyDictionary()

    # The worker's side

    def deliver(self, message: Reply | Invoke | messages.Abandon) -> None:
        """Take a message from the replica."""
        if isinstance(message, messages.Abandon):
            self._abandoned.add(message.number)
            self.loop.call_soon_threadsafe(self._cancel_invocation, message.number)
        elif (inbox := self._inboxes.get(message.request)) is not None:
            inbox(message)

    def _cancel_invocation(self, number: int) -> None:
        if number in self._scopes:
            self._scopes[number].cancel()

    def close(self) -> None:
        """Refuse all further requests, and stop whoever waits for one."""
        with self._lock:
            self._is_closed = True
            for number, inbox in self._inboxes.copy().items():
                inbox(Reply(request=number))

    @property
    def is_idle(self) -> bool:
        """Whether no function of a step or an effect is running."""
        return not self._threads and not self._scopes

    # Where a request is made

    def lead(self) -> None:
        """Mark the current asyncio task or thread as the handler's main flow."""
        self._main = current_task() or threading.get_ident()

    def is_main_flow(self) -> bool:
        """As `Context.in_main_flow`."""
        return (current_task() or threading.get_ident()) == self._main

    def is_main_thread(self) -> bool:
        """As `SyncContext.in_main_flow`."""
        return threading.get_ident() == self._main

    def scope(self, *, is_step: bool = False, arguments: tuple[Any, Any] | None = None) -> Scope:
        """The place of a request that is made here.

        Args:
            is_step: it is a step, a post or a wait, which makes its asyncio task a branch.
            arguments: those of its function, which tell threads apart.
        """
        if is_step:
            note_call()
        is_main = self.is_main_flow()
        task = current_task()
        branch = MAIN_BRANCH if is_main else THREAD_BRANCH
        number = 0
        if is_step and not is_main:
            if task is not None:
                branch, number = self._branch(task)
            if branch is THREAD_BRANCH and arguments is not None:
                branch = branch._replace(legacy=identity.of_plain_arguments(*arguments))
        coroutine = None if task is None else task.get_coro()
        statement, items = self._source.calling_statement(coroutine) if is_step else (b"", [])
        return Scope(
            step=inside.get(),
            skippable=skippable.get(),
            may_differ=may_differ.get(),
            is_optional=is_optional.get(),
            invocation=_invocation.get(),
            is_main_flow=is_main,
            branch=branch,
            branch_number=number,
            is_alone=is_step and is_main and len(asyncio.all_tasks(self.loop)) == 1,
            is_operation=is_step,
            statement=statement,
            item=identity.of_items(items),
            previous=latest.get(),
            is_handling_error=sys.exception() is not None,
        )

    async def scope_of_wait(self) -> Scope:
        """As `scope`, for a wait of async code, which may have a timer around it."""
        timers = await Timers.around(self._main)
        return replace(self.scope(is_step=True), has_timer=timers.left_s() < math.inf)

    def _branch(self, task: asyncio.Task[Any]) -> tuple[Branch, int]:
        with self._lock:
            if task not in self._branches:
                number = next(_numbers) if isinstance(self._main, asyncio.Task) else 0
                self._branches[task] = (identity.of_coroutine(task.get_coro()), number)
                if number:
                    task.add_done_callback(lambda _: self._tell(messages.BranchEnded(number)))
            return self._branches[task]

    # Requests

    def new_number(self) -> int:
        """A name for something that the replica keeps for us."""
        return next(_numbers)

    def declare(self, operation: str, scope: Scope, /, *args: Any, **kwargs: Any) -> int:
        """Fix the place of a request in the handler's order. Pass the number to `perform` or `perform_here`."""
        number = next(_numbers)
        self._send_open(self._request(number, operation, scope, Mode.DECLARED, args, kwargs))
        if scope.is_operation and scope.step is not None:
            latest.set(number)
        return number

    async def perform(self, number: int, callbacks: Callbacks | None = None) -> Any:
        """The answer to a declared request. Its functions are called in this asyncio task."""
        if not is_on_loop(self.loop):
            raise ConfigError("this is another event loop than the handler's: from there, use ctx.from_thread")
        inbox: asyncio.Queue[Reply | Invoke] = asyncio.Queue()

        def put(message: Reply | Invoke) -> None:
            self.loop.call_soon_threadsafe(inbox.put_nowait, message)

        with self._awaiting(number, put, messages.Start(number)):
            while isinstance(message := await self._next(number, inbox, may_be_step=bool(callbacks)), Invoke):
                await self._invoke(message, (callbacks or {})[message.function])
        if self._is_closed:
            raise asyncio.CancelledError
        return self._answer(message)

    async def _next(self, number: int, inbox: asyncio.Queue[Reply | Invoke], *, may_be_step: bool) -> Reply | Invoke:
        """The next message for a request. A replayed step catches the cancellation that its function has caught."""
        cancellation: asyncio.CancelledError | None = None
        while True:
            try:
                message = await inbox.get()
                break
            except asyncio.CancelledError as error:
                if not (may_be_step and self._may_catch_cancellation(number)):
                    raise
                cancellation = error
                self._tell(messages.Cancel(number))  # the replica waits for it, and decides
        if cancellation is not None and not self._is_outcome_of_caught(number, message):
            raise cancellation
        return message

    def _may_catch_cancellation(self, number: int) -> bool:
        try:
            return bool(self.call("may_catch_cancellation", number))
        except GateClosed, HandlerStopped:
            return False

    def _is_outcome_of_caught(self, number: int, message: Reply | Invoke) -> bool:
        """The step has found its record by now, which may be another one than the replica has expected."""
        if isinstance(message, Invoke):
            return False
        was_cancelled = message.error is not None and isinstance(self.errors.receive(message.error), GateClosed)
        return not was_cancelled and self._may_catch_cancellation(number)

    def perform_here(self, number: int, callbacks: Callbacks | None = None) -> Any:
        """As `perform`, blocking. Its functions are called in this thread."""
        return self._block(number, messages.Start(number), callbacks or {})

    def call(self, operation: str, /, *args: Any, **kwargs: Any) -> Any:
        """The answer to a request that the replica serves without waiting. It blocks for the round trip."""
        number = next(_numbers)
        return self._block(number, self._request(number, operation, self.scope(), Mode.NOW, args, kwargs), {})

    def notify(self, operation: str, /, *args: Any, **kwargs: Any) -> None:
        """Make a request without an answer. It is dropped once the attempt has ended."""
        self._tell(self._request(0, operation, self.scope(), Mode.NO_REPLY, args, kwargs))

    def _request(
        self, number: int, operation: str, scope: Scope, mode: Mode, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> messages.Request:
        arguments = messages.dump((args, kwargs), what=f"an argument of ctx.{operation}")
        return messages.Request(number=number, operation=operation, arguments=arguments, scope=scope, mode=mode)

    def _block(self, number: int, first: messages.FromWorker, callbacks: Callbacks) -> Any:
        inbox: SimpleQueue[Reply | Invoke] = SimpleQueue()
        with self._awaiting(number, inbox.put, first):
            while isinstance(message := inbox.get(), Invoke):
                self._invoke_here(message, callbacks[message.function])
        return self._answer(message)

    @contextmanager
    def _awaiting(
        self, number: int, inbox: Callable[[Reply | Invoke], None], first: messages.FromWorker
    ) -> Iterator[None]:
        self._inboxes[number] = inbox
        try:
            self._send_open(first)
            yield
        except BaseException:
            self._tell(messages.Cancel(number))
            raise
        finally:
            del self._inboxes[number]

    def _answer(self, reply: Reply) -> Any:
        if reply.error is not None:
            raise self.errors.receive(reply.error)
        if reply.value is None:
            raise HandlerStopped("this attempt has ended, or will be replayed")
        return messages.load(reply.value, what="a result")

    def _send_open(self, message: messages.FromWorker) -> None:
        with self._lock:
            if self._is_closed:
                raise GateClosed("this attempt has ended, or was suspended")
            self._send(message)

    def _tell(self, message: messages.FromWorker) -> None:
        with suppress(GateClosed):
            self._send_open(message)

    # Functions

    async def _invoke(self, invoke: Invoke, callback: Callback) -> None:
        if invoke.number in self._abandoned or self._is_closed:
            return
        with anyio.CancelScope() as scope, self._invoking(invoke, callback) as returned:
            self._scopes[invoke.number] = scope
            try:
                if inspect.iscoroutinefunction(callback.fn):
                    value = callback.call(invoke)
                else:
                    value = await self.in_thread(lambda: self._call_counted(invoke, callback))
                returned(await self._await_function(invoke, value) if inspect.isawaitable(value) else value)
            finally:
                del self._scopes[invoke.number]

    async def _await_function(self, invoke: Invoke, running: Awaitable[Any]) -> Any:
        """Tell the replica if the function ends with an outcome, although its asyncio task was cancelled."""
        cancel_requests = count_cancel_requests()
        try:
            return await running
        except asyncio.CancelledError:
            cancel_requests = count_cancel_requests()
            raise
        finally:
            if count_cancel_requests() > cancel_requests and invoke.number not in self._abandoned:
                self.notify("caught_cancellation", invoke.step)

    def _invoke_here(self, invoke: Invoke, callback: Callback) -> None:
        with self._invoking(invoke, callback) as returned:
            value = self._call_counted(invoke, callback)
            returned(self.from_thread(lambda: awaited(invoke.step, value)) if inspect.isawaitable(value) else value)

    def _call_counted(self, invoke: Invoke, callback: Callback) -> Any:
        self._threads.add(invoke.number)
        try:
            if invoke.number in self._abandoned or self._is_closed:
                raise HandlerStopped("the call was given up before it began")
            return callback.call(invoke)
        finally:
            self._threads.discard(invoke.number)

    @contextmanager
    def _invoking(self, invoke: Invoke, callback: Callback) -> Iterator[Callable[[Any], None]]:
        """The block in which a function runs. It passes its result to what this yields; its error is sent too."""

        def returned(value: Any) -> None:
            callback.on_end()
            self._tell(Returned(number=invoke.number, value=callback.pack(value)))

        invocation = _invocation.set(invoke.number)
        try:
            with continuing_trace(invoke.trace), within(invoke.step), with_idempotency_key(invoke.effect_key):
                yield returned
        except Exception as error:
            with within(invoke.step):
                callback.on_end()
            sent = self.errors.send(error, traceback=traceback_of(error) if callback.sends_traceback else "")
            self._tell(Returned(number=invoke.number, error=sent, wants_retry=callback.wants_retry(error)))
        finally:
            _invocation.reset(invocation)

    async def in_thread(self, work: Callable[[], Any]) -> Any:
        """Run blocking `work` in a thread, which continues if the caller is cancelled."""
        return await anyio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=self._limiter)

    def from_thread(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """Run an async function on the handler's event loop, and block until it ends."""
        if is_on_loop(self.loop):
            raise ConfigError("a sync call would block the event loop: use its async form, or run it in a thread")
        if self._is_closed:
            raise GateClosed("this attempt has ended, or was suspended")

        async def run() -> tuple[Any, BaseException | None]:
            try:
                return await function(), None
            except asyncio.CancelledError:
                return None, HandlerStopped("this attempt has ended, or will be replayed")
            except BaseException as error:  # through a future it would lose its identity
                return None, error

        value, error = asyncio.run_coroutine_threadsafe(run(), self.loop).result()
        if error is not None:
            raise error
        return value
