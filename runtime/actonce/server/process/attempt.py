"""One attempt in a worker process, on the replica's side: serves the handler's requests with its `Calls`."""

from __future__ import annotations

import asyncio  # noqa: TID251 - waits for real worker processes
import inspect
import logging
import math
from collections.abc import Coroutine
from contextvars import Context as Variables
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

import anyio

from actonce.core.errors import GateClosed, WorkerCrashed
from actonce.core.logs import log_scope
from actonce.core.trace_context import current_trace_context
from actonce.core.values.typed import Packed
from actonce.engine.context import handling
from actonce.engine.handler.calling import ReplayAttempt
from actonce.engine.handler.context_calls import Calls
from actonce.features.steps.calls import Origin, origin
from actonce.features.steps.functions import inside, is_optional, latest, may_differ, skippable
from actonce.server.process import exclusive, messages
from actonce.server.process.child import END_S, WorkerProcess
from actonce.server.process.errors import ErrorTable
from actonce.server.process.messages import Ended, Function, Mode, Request, Returned
from actonce.server.process.operations import Operations
from actonce.server.process.pool import WorkerPool
from actonce.server.process.target import Target
from actonce_crdt import has_type_notes, unpack_value

log = logging.getLogger("actonce.handlers")

IMPORT_S = 300.0
"""How long a worker may take to start and import the handler. The task's timeout is paused meanwhile."""
SLOT_KEPT_S = 1.0
"""A run that has waited this long for a worker process gives up its worker slot, which other kinds can use."""
CHECK_S = 0.1
BRANCH_QUIET_S = 5.0
"""How long a handler with other asyncio tasks or threads must be quiet before it loses its worker. They may be busy."""
UNLOAD_S = 1.0
"""How long a handler that is unloaded has to end, before its worker is killed instead of reused."""

_request: ContextVar[int] = ContextVar("actonce_worker_request")


@dataclass(slots=True, kw_only=True)
class _Open:
    """A request without a reply."""

    request: Request
    variables: Variables
    work: Coroutine[Any, Any, Any]
    task: asyncio.Task[Any] | None = None


class ProcessAttempt:
    """Use it on the handler loop, once."""

    def __init__(self, *, pool: WorkerPool, target: Target, calls: Calls) -> None:
        self._pool = pool
        self._target = target
        self._services = calls.services
        self._run = calls.run
        self._calls = calls
        self._loop = asyncio.get_running_loop()
        self._operations = Operations(calls, invoker=self)
        self._errors = ErrorTable(home=str(getattr(self._run.spec.handler, "__module__", "")), is_worker=False)
        self._worker: WorkerProcess | None = None
        self._variables = Variables()
        self._began: asyncio.Future[None] = self._loop.create_future()
        self._ended: asyncio.Future[Ended] = self._loop.create_future()
        self._open: dict[int, _Open] = {}
        self._numbers = count(1)
        self._invocations: dict[int, tuple[Variables, asyncio.Future[Returned]]] = {}
        self._abandoned: set[int] = set()
        self._retried: dict[int, bool] = {}
        """The id of each error from the worker -> whether its step's `retry_on` covers it."""
        self._heard_at = self._loop.time()
        self._is_serving = True

    async def perform(self, payload: bytes) -> Packed:
        """The handler's result as plain data.

        Raises:
            Exception: what the handler raised, with its traceback as text.
            WorkerCrashed: the worker ended first.
            ReplayAttempt: the handler gave up its worker during a wait, which is over now, or lost it with its lease.
        """
        with handling(self._calls):
            self._variables = copy_context()
            worker = self._worker = await self._acquire()
            try:
                await self._begin(worker, payload)
                return self._outcome(await self._await_end(worker))
            finally:
                await self._clean_up(worker)

    async def _acquire(self) -> WorkerProcess:
        services = self._services
        gives_up_slot = False

        def give_up_slot() -> None:
            nonlocal gives_up_slot
            gives_up_slot = True
            services.tell(partial(services.executor.waits.begin_long_wait, self._run))

        timer = self._loop.call_later(SLOT_KEPT_S, give_up_slot)
        self._run.awaits_worker_since = services.world.now()
        try:
            with self._calls.deadline.waiting():
                return await self._pool.acquire(self._run)
        finally:
            timer.cancel()
            self._run.awaits_worker_since = math.inf
            if gives_up_slot:
                services.tell(partial(services.executor.waits.end_long_wait, self._run))

    async def _begin(self, worker: WorkerProcess, payload: bytes) -> None:
        run = self._run
        if run.spec.is_exclusive:
            with self._calls.deadline.waiting():
                await exclusive.outwait_predecessor(self._services, run)
            exclusive.keep_lease(self._services, run, worker)
        self._check_run()
        worker.listener = self._receive
        worker.send(
            messages.Begin(
                target=self._target,
                task=run.task,
                payload=payload,
                attempt=run.attempt,
                epoch=run.epoch,
                fence=run.fence,
                turn=run.turn,
                on_doubt=run.spec.on_doubt,
                records_inputs=run.records_inputs,
                packing=self._calls.steps.replay.packing,
                is_watched=run.spec.report is not None,
                may_leave_home=run.may_leave_home,
                is_legacy=run.is_legacy,
                log_levels=_log_levels(),
                log_scope=log_scope.get(),
                trace=current_trace_context(),
            )
        )
        with self._calls.deadline.waiting():
            await _any_done(self._began, self._ended, worker.ended, limit_s=IMPORT_S)
        if not self._began.done() and not self._ended.done():
            if not worker.is_new:
                raise ReplayAttempt  # it had died while idle, or is blocked by what an earlier handler left running
            if not worker.ended.done():
                raise WorkerCrashed(f"the worker process did not import the handler within {IMPORT_S:g} s")

    async def _await_end(self, worker: WorkerProcess) -> Ended:
        while not await _any_done(self._ended, worker.ended, limit_s=CHECK_S):
            if self._must_break_deadlock() or (self._pool.is_short and await self._only_waits()):
                await self._unload(worker)
                raise ReplayAttempt
        if self._ended.done():
            return self._ended.result()
        self._check_run()
        if worker.has_expired:
            log.warning("task %s was stopped, because its guard did not confirm it in time", self._run.task)
            raise ReplayAttempt
        if self._run.spec.is_exclusive and self._services.gate.shut:
            raise ReplayAttempt
        crash = WorkerCrashed(f"the worker process {worker.ended.result()}")
        if self._run.open_actions:  # the task may pause now, and then no failed attempt records this error
            log.warning("task %s was making a side effect when %s", self._run.task, crash)
        raise crash

    def _check_run(self) -> None:
        if self._run.revoked:
            raise GateClosed(f"task {self._run.task!r} was taken over, cancelled or suspended")

    def _outcome(self, ended: Ended) -> Packed:
        if ended.error is None:
            return Packed(ended.result)
        for number in ended.causes:
            if (cause := self._errors.get(number)) is not None:
                self._calls.steps.errors.attempt_failed(cause)
        raise self._errors.receive(ended.error)

    async def _clean_up(self, worker: WorkerProcess) -> None:
        """Returns once nothing of this attempt can act any more, so that the next one does not overlap with it."""
        self._is_serving = False
        is_mine = self._worker is not None
        self._release()
        pending: list[asyncio.Future[Any]] = [worker.ended] if is_mine and not worker.is_usable else []
        for one in self._open.values():
            if one.task is None:
                one.work.close()
            else:
                one.task.cancel()
                pending.append(one.task)
        for _, returned in self._invocations.values():  # of calls that would outlast their cancellation
            returned.cancel()
        try:
            if pending:
                with anyio.CancelScope(shield=True):
                    await asyncio.wait(pending, timeout=2 * END_S)
        finally:
            self._operations.close()

    def _release(self) -> None:
        self._worker = None
        self._pool.release(self._run, reuse=self._ended.done() and self._ended.result().is_reusable)

    # Giving up the worker

    async def _only_waits(self) -> bool:
        heard_at = self._heard_at
        requests = [one.request for one in self._open.values() if one.task is not None]
        if not requests or any(not one.is_wait for one in requests) or self._operations.holds_permits:
            return False
        if any(one.scope.has_timer for one in requests):
            return False
        if self._loop.time() - heard_at < (CHECK_S if all(one.scope.is_alone for one in requests) else BRANCH_QUIET_S):
            return False
        parked: int = await self._services.ask(lambda reply: reply(self._services.executor.waits.idle_waits(self._run)))
        is_unchanged = heard_at == self._heard_at and not self._invocations
        return parked >= len(requests) and is_unchanged and self._pool.is_short

    def _must_break_deadlock(self) -> bool:
        """Unloading in the middle of a step repeats that step, so it is the last resort."""
        if self._loop.time() - self._heard_at >= BRANCH_QUIET_S and self._is_blocked_on_tasks():
            self._pool.blocked.add(self._run)
            return self._pool.may_be_deadlocked
        self._pool.blocked.discard(self._run)
        return False

    def _is_blocked_on_tasks(self) -> bool:
        """Whether the handler gathers tasks, and has nothing else open but waits and the steps that gather."""
        requests = [one.request for one in self._open.values() if one.task is not None]
        callers = {one.scope.invocation for one in requests if one.operation == "gather"}
        enclosing = {variables[_request] for number, (variables, _) in self._invocations.items() if number in callers}
        others = [one for one in requests if not one.is_wait]
        return bool(callers) and all(one.operation == "step" and one.number in enclosing for one in others)

    async def _unload(self, worker: WorkerProcess) -> None:
        """End the handler, keep its waits going, and return when it must be replayed."""
        started = {one.task: one.request for one in self._open.values() if one.task is not None}
        waits = [task for task, request in started.items() if request.is_wait]
        is_alone = all(one.request.scope.is_alone for one in self._open.values())
        self._is_serving = False
        self._pool.blocked.discard(self._run)
        for step, request in started.items():
            if not request.is_wait:
                step.cancel()
        with self._pool.unloading(), self._calls.deadline.waiting():
            worker.send(messages.Unload())
            await _any_done(self._ended, worker.ended, limit_s=UNLOAD_S)
            self._release()
            if not worker.is_usable:
                await _any_done(worker.ended, limit_s=END_S)
        while not await _any_done(*waits, limit_s=None if is_alone else CHECK_S):
            if self._pool.has_room:  # a branch may have been about to do what the others wait for
                return

    # Requests

    def _receive(self, message: messages.FromWorker) -> None:
        self._heard_at = self._loop.time()
        match message:
            case messages.Began():
                self._began.set_result(None)
            case Ended():
                self._is_serving = False
                self._ended.set_result(message)
            case _ if not self._is_serving:
                pass
            case Request():
                self._open_request(message)
            case messages.Start(number) if number in self._open:
                self._start(self._open[number])
            case messages.Cancel(number) if number in self._open:
                if (task := self._open[number].task) is not None:
                    task.cancel()
            case Returned() if message.number in self._invocations:
                _, returned = self._invocations[message.number]
                if not returned.done():
                    returned.set_result(message)
            case messages.BranchEnded(number):
                self._run.branches.discard(number)

    def _open_request(self, request: Request) -> None:
        scope = request.scope
        enclosing = self._invocations.get(scope.invocation)
        variables = (enclosing[0] if enclosing is not None else self._variables).copy()
        if scope.is_operation:
            self._operations.variables[request.number] = variables
        if scope.branch_number:
            self._run.branches.add(scope.branch_number)
        try:
            answer = variables.run(self._call, request)
        except BaseException as error:
            if request.mode is not Mode.DECLARED:
                self._reply(request, error=error)
                return
            answer = _raise(error)
        if not inspect.iscoroutine(answer):
            self._reply(request, value=answer)
            return
        one = self._open[request.number] = _Open(request=request, variables=variables, work=answer)
        if request.mode is not Mode.DECLARED:
            self._start(one)

    def _call(self, request: Request) -> Any:
        scope = request.scope
        if scope.invocation in self._abandoned and request.operation != "exit_quota":
            raise GateClosed(f"this call of step {scope.step!r} has timed out or was cancelled")
        _request.set(request.number)
        inside.set(scope.step)
        skippable.set(scope.skippable)
        may_differ.set(scope.may_differ)
        is_optional.set(scope.is_optional)
        latest.set(self._operations.made_by(scope.previous))
        origin.set(
            Origin(
                is_main_flow=scope.is_main_flow,
                branch=scope.branch,
                statement=scope.statement,
                item=scope.item,
                is_handling_error=scope.is_handling_error,
                has_timer=scope.has_timer,
            )
        )
        args, kwargs = messages.load(request.arguments, what=f"an argument of ctx.{request.operation}")
        return self._operations.serve(request.operation, args, kwargs)

    def _start(self, one: _Open) -> None:
        one.task = self._loop.create_task(one.work, context=one.variables)
        one.task.add_done_callback(partial(self._finish, one.request))

    def _finish(self, request: Request, task: asyncio.Task[Any]) -> None:
        del self._open[request.number]
        self._heard_at = self._loop.time()
        error = GateClosed("the call was cancelled") if task.cancelled() else task.exception()
        self._reply(request, value=task.result() if error is None else None, error=error)

    def _reply(self, request: Request, *, value: object = None, error: BaseException | None = None) -> None:
        if request.mode is Mode.NO_REPLY or not self._is_serving:
            return
        data = None
        if error is None:
            try:
                data = messages.dump(value, what=f"the result of ctx.{request.operation}")
            except Exception as refusal:
                error = refusal
        sent = self._errors.send(error) if isinstance(error, Exception) else None
        self._send(messages.Reply(request=request.number, value=data, error=sent))

    def _send(self, message: messages.ToWorker) -> None:
        if self._worker is not None and self._is_serving:
            self._worker.send(message)

    # `Invoker`

    async def invoke(self, function: Function, *args: Any, key: str | None = None, until: float = math.inf) -> Any:
        """Call a function of the current request in the worker.

        If the worker dies, this is cancelled and does not raise, since an effect's error would be recorded.
        """
        if function is Function.CHECK and not self._is_serving:
            return None  # the replay checks it
        number = next(self._numbers)
        returned: asyncio.Future[Returned] = self._loop.create_future()
        self._invocations[number] = (copy_context(), returned)
        self._send(
            messages.Invoke(
                request=_request.get(),
                number=number,
                function=function,
                args=args,
                step=inside.get(),
                effect_key=key,
                until=until,
                trace=current_trace_context(),
            )
        )
        try:
            answer = await returned
        except BaseException:
            self._abandon(number)
            raise
        finally:
            del self._invocations[number]
        if answer.error is None:
            return Packed(answer.value) if has_type_notes(answer.value) else unpack_value(answer.value)
        error = self._errors.receive(answer.error)
        self._retried[id(error)] = answer.wants_retry
        raise error

    def _abandon(self, number: int) -> None:
        if not self._is_serving:
            return  # the waits of an unloaded step continue
        self._abandoned.add(number)
        self._send(messages.Abandon(number))
        for one in self._open.values():
            if one.request.scope.invocation == number and one.task is not None:
                one.task.cancel()

    def wants_retry(self, error: Exception, *, on_timeout: bool) -> bool:
        """As in `Invoker`."""
        return self._retried.get(id(error), on_timeout)


async def _any_done(*futures: asyncio.Future[Any], limit_s: float | None) -> bool:
    if any(future.done() for future in futures):
        return True
    done, _ = await asyncio.wait(futures, timeout=limit_s, return_when=asyncio.FIRST_COMPLETED)
    return bool(done)


async def _raise(error: BaseException) -> None:
    raise error


def _log_levels() -> dict[str, int]:
    loggers = logging.root.manager.loggerDict.copy().items()
    levels = {name: one.level for name, one in loggers if isinstance(one, logging.Logger) and one.level}
    return {"": logging.root.level, **levels}
