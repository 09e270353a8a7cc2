"""The handler side of a step: ask the engine for a recorded outcome, run the function, and record how it ended."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import anyio

from actonce.core.errors import ConfigError, GateClosed, KeyReused, StepTimeout, told
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.values.typed import has_model, unpack_typed
from actonce.core.world import RunAsync, nothing
from actonce.features.steps.calls import Call, OpenCalls, current_task, is_on_loop, origin
from actonce.features.steps.diagnostics import UNOBSERVED, Began, CallLog, Observation
from actonce.features.steps.errors import is_control, is_non_retryable, pack_error, rebuild_error, related
from actonce.features.steps.functions import call as call
from actonce.features.steps.functions import check_has_position, result_type
from actonce.features.steps.functions import inside as inside
from actonce.features.steps.functions import within as within
from actonce.features.steps.history import EFFECT, STEP, Group
from actonce.features.steps.inputs import arguments, capture
from actonce.features.steps.labels import PLAIN, LabelForecast, Signature
from actonce.features.steps.options import Step, keyed_name, wants_retry
from actonce.features.steps.recorded import (
    BESIDE,
    CANCELLED,
    MARK,
    MESSAGES,
    NOTHING_BEFORE,
    NOW,
    RELEASED,
    Moment,
    fingerprint,
    start_of_wait,
)
from actonce.features.steps.replay import Replay
from actonce.features.steps.service import Begin, Changed, Known, Plan, Raised, Refused, Steps
from actonce.features.steps.thread_writes import ThreadWrites
from actonce.features.steps.timeouts import time_limit
from actonce.features.steps.timers import ResumedTimers, Timers
from actonce.features.telemetry.api import BUILT_IN, ObservedStep
from actonce.features.telemetry.service import Telemetry
from actonce.model.run import Gate, Run
from actonce.tasks.barrier import Barrier
from actonce.tasks.deadline import AttemptDeadline
from actonce.tasks.values import Hold, Values, check_reads
from actonce_crdt import Json, Note

log = logging.getLogger("actonce.handlers")

BACKOFF_S_MAX = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class StepServices(ThreadBridge):
    """The parts of a replica that a step uses."""

    gate: Gate
    barrier: Barrier
    steps: Steps
    values: Values
    telemetry: Telemetry
    watch: Callable[[str, Run, str], None] = nothing
    """Called on the handler loop with "step begun", "step rerun" (after a recorded error), "step ran" or "step
    finished", the run and the step's label; and with "effect called" or "effect may repeat" and an effect's key."""
    on_call: Callable[[Run, Call], None] = nothing
    """Called on the handler loop with a step that has no recorded outcome, just before it runs."""
    before_new: Callable[[Run], Coroutine[Any, Any, None]] | None = None
    """Awaited before any operation without a record, and before the task succeeds. A dry run ends there."""
    keeps_tracebacks: bool = True
    """Off in the simulator: they hold paths, and a seed must give the same entries on every machine."""


class StepRunner:
    """The steps of one attempt of a handler.

    `declare` fixes a call's place in the order. `perform` then asks whether it is `known`, and if not runs its function
    and has the engine `remember` the result.
    """

    def __init__(
        self, *, services: StepServices, run: Run, deadline: AttemptDeadline, on_retry: Callable[[str], None] = nothing
    ) -> None:
        self.services = services
        self.run = run
        self.deadline = deadline
        self.on_retry = on_retry
        """Called with a step's label before its function is called again."""
        self._main: object = None
        """The asyncio task, or the thread, that runs the handler itself."""
        self._before = NOTHING_BEFORE
        self._draws: dict[str, int] = {}
        self._calls = OpenCalls()
        self._forecast = LabelForecast()
        self.replay = Replay(
            bridge=services,
            steps=services.steps,
            run=run,
            is_main_flow=self.is_main_flow,
            before_new=services.before_new,
        )
        self.has_waited_for_message = any(step.name.startswith(MESSAGES) for step in self.replay.history.lineage)
        self.thread_writes = ThreadWrites(run=run, calls=self._calls, replay=self.replay)
        self._resumed = ResumedTimers(self.replay.history.recorded, retried_stamp=run.retried_stamp)
        self._errors: list[tuple[BaseException, Callable[[], None]]] = []
        """Errors that steps raised, and what the engine does if one ends the attempt."""
        self.call_log = CallLog(services.world.now, self._write_note) if run.records_inputs else None

    # Order

    def lead(self) -> None:
        """Mark the current asyncio task or thread as the handler's main flow."""
        self._main = _here()

    def is_main_flow(self) -> bool:
        """Whether the handler itself runs here, and not a task or thread that it started.

        Steps in those are unordered. Their timing may differ in the next attempt, if only because recorded results
        return at once.
        """
        relayed = origin.get()
        return _here() == self._main if relayed is None else relayed.is_main_flow

    def note_branch(self) -> None:
        """Add the current asyncio task to `Run.branches` until it ends, unless it is the main flow.

        The tasks that make the calls of a sync handler are no branches.
        """
        task = current_task() if isinstance(self._main, asyncio.Task) and origin.get() is None else None
        branches = self.run.branches
        if task is not None and task is not self._main and task not in branches:
            branches.add(task)
            task.add_done_callback(branches.discard)

    def is_main_thread(self) -> bool:
        """Whether this is the thread of a sync handler, even if it runs an event loop just now."""
        return threading.get_ident() == self._main

    def follow(self, name: object) -> str:
        """The fingerprint of the steps that the main flow requested before this one."""
        before = self._before
        self._before = fingerprint(self._before, name)
        return before

    # Records

    async def _ask(self, name: str, before: str, signature: Signature) -> Known | Raised | Begin:
        services = self.services
        check_reads(self.run)
        label = self._forecast.count(name) if is_on_loop(services.world.runner.loop) else None  # else `ask` refuses
        if label is not None and signature is PLAIN and not self.run.revoked:
            services.world.runner.engine_lazily(partial(services.steps.begun, self.run, name, before, label))
            return Begin(label, once_raised=False)
        is_rerun = not self.replay.history.is_empty
        with self.deadline.for_others(services.gate, self.run), self.replay.order.busy() if is_rerun else nullcontext():
            plan: Plan = await services.ask(
                lambda reply: services.steps.begin(self.run, name, before, signature, reply)
            )
        self._check()
        match plan:
            case Changed(divergence):
                with self.replay.checking():
                    raise divergence
            case Refused(why):
                raise KeyReused(why)
            case Begin(is_fresh=True):
                self._forecast.is_fresh = True
                return plan
            case _:
                return plan

    async def is_recorded(self, label: str) -> bool:
        """See `Context.has_step`."""
        self.replay.may_skip_steps = True
        with self.replay.order.busy():
            found: bool = await self.services.ask(lambda reply: reply(self.services.steps.has_result(self.run, label)))
        return found

    async def _replay_result(self, step: Call, plan: Known) -> Known:
        """Load the recorded result, and wait for its turn. An effect does that when it has its receipt too."""
        services = self.services
        with self.replay.order.ticket(plan.moment, is_alone=step.operation.is_alone) as ticket:
            packed = await services.values.load(plan.result, self.run, self.deadline)
            try:
                if not step.is_effect:
                    await self.replay.order.turn(ticket)
            except asyncio.CancelledError as error:
                if start_of_wait(plan.label):  # it has lost a race, and its answer is for a later wait
                    self.raised(step, error)
                raise
        self._check()
        self._delivered(step, plan.moment, raised=False)
        services.watch("step finished", self.run, plan.label)
        return replace(plan, result=packed)

    async def _begin(self, step: Call, plan: Raised | Begin) -> None:
        """Wait until the step may run."""
        services = self.services
        replay = self.replay
        if self._resumed.concerns(step.label):
            with self.deadline.waiting():
                await self._resumed.resume(step.label, await self.timers(), wall_s=services.world.wall())
        await replay.before_new(step.operation)
        await self._await_gate()  # it may have closed on the way from the engine to here
        replay.matcher.goes_on(step.caller.flow)
        if step.made is not None and step.made.id != step.label and not step.is_identified:
            step.made.id = step.label
            replay.matcher.add_new(step.made, step.caller.flow)
        if not step.name.startswith(BUILT_IN):
            step.threads_before = threading.enumerate()
        if isinstance(plan, Raised) or plan.once_raised:
            services.watch("step rerun", self.run, plan.label)
        services.watch("step begun", self.run, plan.label)

    async def timers(self) -> Timers:
        """The time limits that the handler has put around the code that runs here."""
        return await Timers.around(self._main)

    def _delivered(self, step: Call, moment: Moment, *, raised: bool) -> None:
        caller = step.caller
        is_awaited = step.operation.is_awaited
        self.replay.matcher.step_delivered(step.anchor, moment, caller.flow, is_awaited=is_awaited, raised=raised)

    async def _await_gate(self) -> None:
        services = self.services
        while not services.gate.is_open(self.run):
            with self.deadline.waiting():
                await services.wait(lambda reply: services.barrier.when_open(self.run, reply))
            self._check()

    async def remember(self, step: Call, value: Json, returns: Any = None) -> Any:
        """Record the value, and return it as a replay would. One that does not fit `returns` is not recorded."""
        services = self.services
        order = self.replay.order
        label = step.label
        step.threads_before = None
        services.watch("step ran", self.run, label)
        packed = services.values.pack(f"the result of step {label!r}", value, with_notes=has_model(returns))
        result = _restore(packed, returns, label)
        before = step.before
        if step.is_positional and services.values.blobs.keeps_notes:
            before += MARK + step.caller.site.mark.hex()
        try:
            with Hold() as hold:
                stored = await services.values.store(packed, self.run, self.deadline, hold=hold)
                with order.ticket(None, is_alone=step.operation.is_alone) as ticket:
                    with self.deadline.for_others(services.gate, self.run):
                        await services.wait(partial(services.steps.finish, self.run, label, before, stored))
                    await order.turn(ticket)
        except asyncio.CancelledError as error:
            if not step.is_effect:  # the handler goes on without the result, and so must a replay
                self.raised(step, error)
            raise
        self._check()
        self._delivered(step, NOW, raised=False)
        services.watch("step finished", self.run, label)
        return result

    def _check(self) -> None:
        if self.run.revoked:
            raise GateClosed(f"task {self.run.task!r} was taken over, or its handler has ended")

    # Steps with a function

    def declare(
        self,
        step: str | Step,
        fn: Callable[..., Any],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        *,
        is_effect: bool = False,
        is_draw: bool = False,
    ) -> Call:
        """Register a call where the handler makes it, which fixes its order. Pass it to `perform`.

        Args:
            is_draw: it reads a clock or draws a number. That has no place in the order which `StepsChanged` checks.
        """
        options = step if isinstance(step, Step) else Step(step)
        name = keyed_name(options)
        _check_outside(name)
        self.note_branch()
        if options.key is None:
            check_has_position(f"step {name!r}")
        is_ordered = self.is_main_flow()
        has_site = options.key is None and not name.startswith(BUILT_IN)
        self.has_waited_for_message |= name.startswith(MESSAGES)
        self.thread_writes.own_threads.add(threading.get_ident())
        if options.key is not None or not is_ordered:
            before = fingerprint(BESIDE, name)
        elif is_draw:
            self._draws[name] = self._draws.get(name, 0) + 1
            before = fingerprint(BESIDE, (name, self._draws[name]))
        else:
            before = self.follow(name)
        made = Call(
            options=options,
            name=name,
            before=before,
            fn=fn,
            args=args,
            kwargs=kwargs,
            returns=result_type(fn) if options.returns is None else options.returns,
            caller=self.replay.caller(has_site=has_site),
            is_effect=is_effect,
            is_per_branch=is_draw,
            relayed=origin.get(),
        )
        self._calls.add(made, is_ordered=is_ordered)
        if has_site and is_ordered and not made.is_identified:
            self._describe(made)
        return made

    def _describe(self, step: Call) -> None:
        """Record a call's site and arguments where name and position say too little.

        That is so for an effect, in a function that several places may call, and after parallel work.
        """
        if step.is_effect or len(step.caller.site.frames) > 1 or self.replay.is_parallel:
            group = Group(EFFECT if step.is_effect else STEP, step.name, "")
            step.made = self.replay.describe(group, bytes.fromhex(step.identity.digest), step.caller)

    async def perform(self, step: Call) -> Any:
        """The step's recorded or new result."""
        with self.under_way(step), ObservedStep(self.services.telemetry, self.run, step.options.name) as observed:
            known = await self.known(step)
            if known is not None:
                return _restore(known.result, step.returns, step.label)
            observed.mark_new()
            retries = 0
            while True:
                try:
                    with self._observe(step) as observation:
                        value = await self._call(step)
                        observation.returned(value)
                    break
                except BaseException as error:
                    if not self._is_retried(step, error, retries):
                        await self.deliver_error(step, error)
                        raise
                retries += 1
                await self._back_off(step, retries)
            return await self.remember(step, value, step.returns)

    def perform_in_thread(self, step: Call, run_async: RunAsync) -> Any:
        """As `perform`, for a sync handler. The function runs in this thread, unless it must be given up in time."""
        if step.options.timeout_s is not None:
            return run_async(lambda: self.perform(step))
        with self.under_way(step), ObservedStep(self.services.telemetry, self.run, step.options.name) as observed:
            known = run_async(lambda: self.known(step))
            if known is not None:
                return _restore(known.result, step.returns, step.label)
            observed.mark_new()
            retries = 0
            while True:
                try:
                    with self._observe(step) as observation:
                        with within(step.label):
                            value = step.fn(*step.args, **step.kwargs)
                        if isinstance(value, Awaitable):
                            value = run_async(partial(awaited, step.label, value))
                        observation.returned(value)
                    break
                except BaseException as error:
                    if not self._is_retried(step, error, retries):
                        if not is_control(error):
                            run_async(partial(self.deliver_error, step, error))
                        raise
                retries += 1
                run_async(partial(self._back_off, step, retries))
            return run_async(lambda: self.remember(step, value, step.returns))

    def _observe(self, step: Call) -> Observation:
        if self.call_log is None or step.name.startswith(BUILT_IN):
            return UNOBSERVED
        shown = step.relayed.input if step.relayed else capture(partial(arguments, step.fn, step.args, step.kwargs))
        return Observation(self.call_log.report, Began(step.label, step.label, is_step=True, input=shown))

    def _write_note(self, note: Note, subject: str, packed: bytes) -> None:
        self.services.tell(partial(self.services.steps.write_note, self.run, note, subject, packed))

    @contextmanager
    def under_way(self, step: Call) -> Iterator[None]:
        """The block in which a declared call begins and ends. An effect reports its own activity."""
        activity = f"{step.name} {id(step)}" if step.overlaps or step.refusal else step.name
        if not step.is_effect:
            self.run.doing.add(activity)
        try:
            with self.replay.operation(step.caller) as step.operation:
                yield
        finally:
            self.run.doing.discard(activity)
            self._calls.remove(step)

    async def known(self, step: Call) -> Known | None:
        """Give the call its label, and return its recorded result, or None if it must run now.

        Raises:
            Exception: its recorded error.
            StepsChanged: the recorded steps do not match this handler; the task's `on_changed` applies.
            GateClosed: another replica has the task.
        """
        if step.refusal is not None:
            raise step.refusal
        _check_outside(step.name)
        replay = self.replay
        flow = step.caller.flow
        signature = step.signature
        replay.check()
        is_rerun = not replay.history.is_empty
        if is_rerun and step.made is not None and not step.is_identified:
            with replay.checking():
                signature = replay.matcher.match_call(step.made, flow, signature)
        replay.let_others_begin(step.operation)
        plan = await self._ask(step.name, step.before, signature)
        step.label = plan.label
        if is_rerun:
            with replay.checking():
                replay.matcher.check_question(step.label, flow, may_skip_steps=replay.may_skip_steps)
        if isinstance(plan, Raised) or plan.once_raised:
            self._calls.failed(step)
        if isinstance(plan, Known):
            if step.is_positional:
                replay.check_namesakes(step.name, step.label, step.caller)
            return await self._replay_result(step, plan)
        if isinstance(plan, Raised):
            rebuilt = rebuild_error(plan.error, self.home)
            if not rebuilt.is_complete:
                self.services.tell(partial(self.services.steps.distrust, self.run, step.label))
            if rebuilt.is_catchable:
                await replay.deliver_recorded(step.operation, replay.history.ended.get(step.label, plan.moment))
                self._delivered(step, plan.moment, raised=True)
                self.if_uncaught(rebuilt.error, partial(self.services.steps.release, self.run, step.label))
                raise rebuilt.error
        await self._begin(step, plan)
        self.services.on_call(self.run, step)
        return None

    @property
    def home(self) -> str:
        """The name of the handler's module."""
        return str(getattr(self.run.spec.handler, "__module__", ""))

    async def _call(self, step: Call) -> Any:
        timeout_s = step.options.timeout_s
        with within(step.label):
            if timeout_s is None:
                return await call(self.services, step.fn, step.args, step.kwargs)
            with time_limit(timeout_s):
                return await call(self.services, step.fn, step.args, step.kwargs)
        raise StepTimeout(f"step {step.label!r} timed out after {timeout_s:g} s")

    def _is_retried(self, step: Call, error: BaseException, retries: int) -> bool:
        """Whether the function is called again after this error. If not, the error is the step's outcome."""
        may_retry = retries < step.options.retries and not is_control(error) and not is_non_retryable(error)
        if may_retry and isinstance(error, Exception) and wants_retry(step.options, error):
            log.warning("task %s, step %r, try %d failed: %s", self.run.task, step.label, retries + 1, told(error))
            return True
        self.raised(step, error)
        return False

    async def _back_off(self, step: Call, retries: int) -> None:
        first_s = step.options.backoff_s
        half_s = min(first_s * 2.0 ** min(retries - 1, 32), max(first_s, BACKOFF_S_MAX)) / 2
        try:
            with self.deadline.waiting():
                await anyio.sleep(half_s + await self.services.draw(half_s))
            await self._await_gate()
        except BaseException as error:
            self.raised(step, error)
            raise
        self.on_retry(step.label)

    def unfinished_effects(self) -> list[str]:
        """Describes the calls of `ctx.effect` that have not returned."""
        return [f"effect {call.name!r}" for call in self._calls.all() if call.is_effect]

    # Errors

    def raised(self, step: Call, error: BaseException) -> None:
        """The step ends with this error, which is recorded if the handler goes on to finish another one. Any thread."""
        if isinstance(error, GeneratorExit):  # the coroutine is being collected, perhaps on the engine thread
            return
        self._forecast.is_off = True  # a loop of steps that raise at once must still yield to the event loop
        steps = self.services.steps
        before = CANCELLED if isinstance(error, asyncio.CancelledError) else step.before
        packed = pack_error(error) if isinstance(error, Exception) and not is_control(error) else RELEASED
        self._calls.failed(step)
        self.services.tell(partial(steps.raised, self.run, step.label, before, packed))
        if packed != RELEASED or before == CANCELLED:
            self.if_uncaught(error, partial(steps.release, self.run, step.label))

    async def deliver_error(self, step: Call, error: BaseException) -> None:
        """Wait until the error that a step has just raised may reach the handler."""
        if not is_control(error):
            await self.replay.deliver_new(step.operation, step.label)
            self._delivered(step, NOW, raised=True)

    def commit_errors_tentatively(self) -> None:
        """See `Steps.commit_errors_tentatively`."""
        if self._errors:
            self.services.world.runner.engine_lazily(partial(self.services.steps.commit_errors_tentatively, self.run))

    def if_uncaught(self, error: BaseException, action: Callable[[], None]) -> None:
        """Run `action` on the engine if this error, or one raised from it, ends the attempt."""
        self._errors.append((error, action))

    def attempt_failed(self, error: BaseException) -> None:
        """The handler raised this error."""
        if self.replay.divergence is not None:  # the history must still fit the code that wrote it
            return
        causes = {id(one) for one in related(error, implicit=True)}
        for known, action in self._errors:
            if id(known) in causes:
                self.services.tell(action)


def _check_outside(name: str) -> None:
    if inside.get():
        raise ConfigError(f"step {name!r} begins inside step {inside.get()!r}: a step cannot hold another one")


def _restore(packed: bytes, returns: Any, label: str) -> Any:
    return unpack_typed(packed, returns, what=f"the result of step {label!r}")


def _here() -> object:
    """The asyncio task in which this runs, or else the thread."""
    return current_task() or threading.get_ident()


def is_cancelled() -> bool:
    """Whether somebody cancelled the asyncio task in which this runs. Else something that it awaits was cancelled."""
    task = asyncio.current_task()
    return task is None or task.cancelling() > 0


async def awaited(label: str | None, value: Awaitable[Any]) -> Any:
    """Await `value` as part of this step."""
    with within(label):
        return await value
