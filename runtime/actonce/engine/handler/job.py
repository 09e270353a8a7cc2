"""Runs one handler over at the hands and reports how it ended. Never raises, but for cancellation."""

from __future__ import annotations

import logging
import math
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial

import anyio

from actonce.core.errors import (
    ActonceError,
    EffectFailed,
    GateClosed,
    PayloadInvalid,
    PayloadTooLarge,
    QuotaSpent,
    StepsChanged,
    WaitTimeout,
    storable,
    told,
)
from actonce.core.filters import without_actions
from actonce.core.hooks import current_hooks
from actonce.core.logs import LogScope, revive_loggers
from actonce.core.outage_errors import outage_wait_s
from actonce.core.values.refused_payloads import refusal_in
from actonce.core.values.typed import unpack_typed
from actonce.engine.handler.calling import ReplayAttempt, call_handler, exc_info, trace
from actonce.engine.handler.conclusion import conclude
from actonce.engine.handler.context_calls import Calls
from actonce.engine.handler.messengers import Messenger
from actonce.engine.handler.notices import send_notice
from actonce.engine.handler.resending import resend
from actonce.engine.handler.services import HandlerServices
from actonce.features.cells.copies import ERASING
from actonce.features.cells.errands import run_errand
from actonce.features.conversations.outdated_steps import check_resumption, check_writes
from actonce.features.effects.resends import NOTICE, is_resend
from actonce.features.memory.merge_runner import resolve
from actonce.features.replay.conflicts import Conflict
from actonce.features.replay.exact import ACCEPT
from actonce.features.replay.operations import Divergence
from actonce.features.sources.poll_runner import poll_forever
from actonce.features.steps.api import is_cancelled
from actonce.features.steps.diagnostics import TRACEBACK_ATTEMPTS_MAX, traceback_of
from actonce.features.steps.errors import is_non_retryable, related
from actonce.features.steps.rewinds import RewindRequest
from actonce.features.steps.stops import command, record_stop
from actonce.features.telemetry.api import ObservedAttempt
from actonce.model.errands import ERRAND
from actonce.model.outages import GAVE_UP, Outage
from actonce.model.reclaim import RECLAIM
from actonce.model.run import Run
from actonce.model.writes import Put
from actonce.tasks.executor import Finished
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.terms import with_functions
from actonce.tasks.values import check_reads
from actonce_crdt import HISTORY_VERSION, Note, pack_value, unpack_value

log = logging.getLogger("actonce.handlers")

CANCELLED = Finished(None, "the handler was cancelled")
READ_AGAIN = Finished(None, again=True)
"""Replaces the end of an attempt in which a read lacked its blob, whatever the handler made of that."""
WAS_A_MODEL = (
    ". A model arrives as a dict unless its type is declared: add a return annotation to the step's function, or pass "
    "Step(name, returns=TheModel). Annotate a payload too, and pass returns= to read a signal or memory."
)
MISSING_BLOB_WAIT_S = 30.0
"""After this long the handler reads again, since the value may have been replaced. A download goes on meanwhile."""
LEAVES_S = 5.0
"""Who cancels a handler, and is not its replica, mostly ends the program: `asyncio.run` cancels all tasks at its end.
So long the replica has to begin to leave: then the handler has not failed, and others go on with its task."""


async def run_handler(services: HandlerServices, run: Run) -> None:
    """Run the handler of `run` and tell the executor. A revoked run is cancelled from outside."""
    how = CANCELLED
    try:
        if not run.take_start():  # it went to another replica while this loop was blocked
            return
        messenger = Messenger(services, run)
        with ObservedAttempt(services.telemetry, run) as observed:
            ended = await _attempt(services, run, messenger)
            observed.finished = ended
        if (run.is_reminder or run.spec.channel is not None) and ended.ends(run):
            with suppress(ActonceError):  # the run was revoked, or its payload is lost
                ended = replace(ended, notice=await messenger.notice(ended))
        if ended.exception is not None and not ended.ends(run):  # or the engine's thread would finalize its locals
            ended = replace(ended, exception=None)
        if run.missing_blob is not None:
            with anyio.move_on_after(MISSING_BLOB_WAIT_S):
                await services.values.load(run.missing_blob.encode(), run)
            ended = READ_AGAIN
        if run.spec.guard == "majority" and run.writes and services.memory.mesh_version < HISTORY_VERSION:
            await services.wait(partial(services.barrier.when_safe, run))
        if _is_effect(run) and not services.gate.is_open(run):
            await services.wait(lambda reply: services.barrier.when_open(run, reply))
        how = ended  # not earlier: who is cancelled while it waits has written nothing
    finally:
        until = services.world.now() + LEAVES_S
        services.tell(lambda: _finish(services, run, how, until))


def _is_effect(run: Run) -> bool:
    """Whether its outcome is an effect, too: the side that may not act writes none."""
    return run.spec.guard != "available" or bool(run.writes)


def _finish(services: HandlerServices, run: Run, how: Finished, until: float) -> None:
    waits = how.result is None or _is_effect(run)  # whoever has the task by now may yet succeed
    if how is not CANCELLED and waits and not (run.revoked or services.gate.is_open(run)):
        # It closed on the way from over there, where other handlers may block the loop for long, or while we slept.
        services.barrier.when_open(run, lambda: _finish(services, run, how, until))
        return
    if not run.revoked and (run.gives_way or (how.result is not None and services.passing.must_give_way(run))):
        services.passing.give_way(run, how.result, lambda: _finish(services, run, how, until))
        return
    if how.holds and not run.revoked:
        services.for_waits.waits.holds.hold(run, how.error, lambda: _finish(services, run, how, until))
        return
    if how is CANCELLED and not run.revoked:
        if services.executor.leaving:
            services.steps.release_tentative(run)  # its calls were cancelled by the shutdown
            how = Finished(None, again=True)
        elif services.world.now() < until:
            services.world.call_later(services.settings.tick_s, lambda: _finish(services, run, how, until))
            return
    if how.outage is not None and run.turn is not None and not run.revoked:
        services.passing.unload_until_retry(run, lambda: _record_end(services, run, how))
    else:
        _record_end(services, run, how)


def _record_end(services: HandlerServices, run: Run, how: Finished) -> None:
    services.attributes.run_ended(run, is_last=how.result is not None or how.ends(run))
    if how.outage is None:
        services.steps.write_held_notes(run)
    if how.result is None and not how.again:
        if not how.has_diverged:  # the history must still fit the code that wrote it
            services.steps.release_tentative(run)
        _keep_traceback(services, run, how)
    services.steps.forget(run)
    if how.result is None and how.ends(run) and not run.revoked:
        scope = LogScope(replica=services.telemetry.replica, task=run.task, attempt=run.attempt)
        services.world.runner.post(
            partial(_log_failure, scope, how)
        )  # a log that sends mail must not hold up the engine
    services.for_waits.waits.forget(run)
    services.executor.finished(run, how)


def _log_failure(scope: LogScope, how: Finished) -> None:
    revive_loggers()
    again = f"`actonce dead list` shows it, `actonce dead retry {scope.task}` tries it again"
    text = "task %s failed for good, at attempt %d: %s. Its error: %s"
    found = None if how.exception is None else exc_info(how.exception)
    error = without_actions(how.error)  # no erasure could remove their input from a log
    log.error(text, scope.task, scope.attempt, again, storable(error), exc_info=found, extra=scope.as_extra())


def _keep_traceback(services: HandlerServices, run: Run, how: Finished) -> None:
    is_wanted = how.traceback and (run.attempt - run.outage_attempts <= TRACEBACK_ATTEMPTS_MAX or how.ends(run))
    if is_wanted and services.for_steps.keeps_tracebacks and services.values.blobs.keeps_notes:
        services.steps.write_note(run, Note.TRACEBACK, str(run.attempt), pack_value(how.traceback))


async def _attempt(services: HandlerServices, run: Run, messenger: Messenger) -> Finished:
    no_failures = (anyio.get_cancelled_exc_class(), GeneratorExit, KeyboardInterrupt)
    try:
        payload = await services.values.load(run.payload, run)
        if not is_resend(run.task) and services.conversations.lacks_terms(run):
            # It was submitted before the function was declared, or by a source for which the function failed.
            terms = with_functions(Terms(), run.spec, payload)
            await services.wait(partial(services.conversations.enqueue, run, terms))
            return READ_AGAIN
        with anyio.move_on_after(run.spec.timeout_s) as scope:  # `fail_after` would replace a frozen error
            try:
                value = await _call(services, run, payload, scope, messenger)
            except Exception as error:
                check_reads(run)
                final = _final(error) if isinstance(error, ExceptionGroup) else None
                if final is None:
                    raise
                raise final from None
            except no_failures[0] as error:
                if not is_cancelled():
                    check_reads(run)
                _tell_where(run, error, late=scope.cancel_called)
                if scope.cancel_called and run.spec.pauses:
                    services.tell(partial(services.for_effects.pauses.timed_out, run))
                raise
        if scope.cancelled_caught and anyio.current_time() >= scope.deadline:
            raise TimeoutError
        check_reads(run)
        result = services.values.pack("the result", value, with_notes=True)
        if run.spec.kind != RECLAIM:  # the engine itself reads the results of these
            result = await services.values.store(result, run)
        await _store_writes(services, run)
        return Finished(result, unseen_steps=run.unseen_steps)
    except (PayloadInvalid, PayloadTooLarge) as error:
        log.warning("task %s failed, and is not tried again: %s", run.task, error)
        return _failed(error, str(error), final=True)
    except StepsChanged as error:
        return await _diverged(services, run, error)
    except WaitTimeout as error:  # it is recorded, so every retry would end the same way
        return _failed(error, _describe(run, error), final=True, timed_out=True)
    except TimeoutError as error:
        late = scope.cancelled_caught
        how = _failed(error, f"timed out after {run.spec.timeout_s:g} s") if late else _raised(services, run, error)
        return replace(how, timed_out=True)
    except no_failures:
        raise
    except ReplayAttempt:
        return READ_AGAIN
    except BaseException as error:  # sys.exit() must not end one replica after the other; and Rust code may panic
        if run.missing_blob is not None or run.gives_way:
            return READ_AGAIN
        return _raised(services, run, error, final=is_non_retryable(error))


def _raised(services: HandlerServices, run: Run, error: BaseException, *, final: bool = False) -> Finished:
    """How an attempt ends with this error of its handler, which may mean an outage to wait out."""
    wall_s = services.world.wall()
    limit_s = run.spec.retry_for_s
    if final or limit_s is None or (asked_s := outage_wait_s(error, wall_s)) is None:
        return _failed(error, _describe(run, error), final=final)
    if run.is_healthy_daemon(services.world.now()):  # it has got past its last outage
        run.outage = None
    since_s = wall_s if run.outage is None else run.outage.since_s
    outage = Outage(
        since_s=since_s,
        until_s=since_s + limit_s,
        step=run.failed_step,
        caught=run.caught_steps,
        wait_s=asked_s,
        is_action=any(isinstance(one, EffectFailed) for one in related(error, implicit=False)),
    )
    if outage.is_too_long(wall_s):
        return _failed(error, f"{_describe(run, error)} {GAVE_UP}", final=True)
    if run.outage is None:
        return replace(_failed(error, _describe(run, error)), outage=outage)
    log.info("task %s, attempt %d: the outage goes on: %s", run.task, run.attempt, told(error))
    return Finished(None, told(error), outage=outage, exception=error)


def _failed(error: BaseException, text: str, *, final: bool = False, timed_out: bool = False) -> Finished:
    return Finished(None, text, final=final, timed_out=timed_out, traceback=traceback_of(error), exception=error)


async def _diverged(services: HandlerServices, run: Run, error: StepsChanged) -> Finished:
    """Apply `on_changed`. An operator who retries a task has seen its failure, which counts as "restart"."""
    divergence = error.__cause__
    with suppress(GateClosed):  # the notes below belong to the lineage
        await services.ask(partial(services.steps.open, run))
    if isinstance(divergence, Divergence) and divergence.is_accepted:
        log.warning("task %s starts again, because %s", run.task, storable(str(error)))
        if divergence.restarts:
            services.tell(partial(services.steps.restart, run))
        elif divergence.voids is not None:
            services.tell(partial(services.for_waits.waits.void_answer, run, divergence.voids))
        for subject, pin in divergence.pins.items():
            services.tell(partial(services.steps.write_note, run, Note.PINNED, subject, pack_value(int(pin))))
        run.memory_experiment = divergence.trial
        return READ_AGAIN
    conflict = divergence.conflict if isinstance(divergence, Divergence) else None
    if conflict is None or not conflict.follows_retry:  # else the errors that the retry has released stay released
        services.tell(partial(services.steps.diverged, run))
    way_on = await _way_on(services, run, str(error), conflict)
    if run.spec.on_changed == "hold" and services.values.blobs.enabled:  # release 0.1.0 knows no waits
        log.warning("task %s is held, because %s", run.task, storable(str(error)))
        if conflict is not None:  # the reason for a hold is too short for two actions and their commands
            way_on = f"; `{command(run.task)} --dry-run` shows the actions, and how to go on"
        return Finished(None, str(error) + way_on, holds=True)
    return Finished(None, _describe(run, error) + way_on, final=True, has_diverged=True, exception=error)


async def _way_on(services: HandlerServices, run: Run, why: str, conflict: Conflict | None) -> str:
    """Return what an exact agent adds to a stopped task's error. It shows users' data, so it stays out of the log."""
    if conflict is not None:
        record = partial(record_stop, services.ledger, services.steps, run, conflict)
        lines: str = await services.ask(lambda reply: reply(record()))
        return f"\n{lines}"
    if not run.spec.is_exact:
        return ""
    if ACCEPT in why:
        # The calls have changed places, so one that has acted may have lost its record to another.
        accept = command(run.task, RewindRequest(accept_differences=True))
        return f"\n`{accept}` goes on. A call that finds no record counts as new, and may act again"
    if "actonce dead retry --" in why:  # it needs the option that it names
        return ""
    return f"\n`{command(run.task)}` goes on with this code, and stops before it could send anything twice"


async def _store_writes(services: HandlerServices, run: Run) -> None:
    """Replace the large values among the run's memory writes by references to blobs."""
    for index, write in enumerate(run.writes):
        if isinstance(write, Put) and len(write.value) > services.values.blobs.inline_bytes_max:
            run.writes[index] = replace(write, value=await services.values.store(write.value, run))


async def _call(
    services: HandlerServices, run: Run, packed: bytes, scope: anyio.CancelScope, messenger: Messenger
) -> object:
    if run.spec.kind == ERRAND:
        await _run_errand(services, run, packed, scope)
        return None
    run.records_inputs = services.settings.record_inputs and services.values.blobs.keeps_notes
    if services.agent.hooks:
        hooks = run.make_hooks(services.agent.hooks)
        current_hooks.set(hooks)
        run.hooks = hooks if services.call_in_process is None else None
    calls = Calls(services, run, messenger)
    calls.deadline.scope = scope
    if is_resend(run.task):
        if run.task.startswith(NOTICE):
            await send_notice(calls, unpack_value(packed))
            return None
        return await resend(services, run, calls, unpack_value(packed))
    if (refusal := refusal_in(packed)) is not None:
        raise PayloadInvalid(refusal)
    check_resumption(run, calls.steps.replay)
    try:
        value = await _call_declared(services, run, calls, packed)
        if run.sent_actions:
            await calls.steps.deliver_cancellations()
        calls.steps.replay.settle_reads()
    except BaseException as error:
        if run.sent_actions and isinstance(error, Exception):
            await calls.steps.deliver_cancellations()
        if not isinstance(error, ReplayAttempt):
            calls.end_stream(None)
        if isinstance(error, Exception):
            with calls.steps.replay.checking():  # whatever the handler has made of a divergence, or of a wrong result
                calls.steps.replay.check_end(has_returned=False)
                if run.attempt >= run.last_attempt or is_non_retryable(error):
                    calls.steps.recorder.logins.check_failure(error)
        raise
    calls.end_stream(value)
    check_reads(run)
    check_writes(run, calls.steps.replay)
    await conclude(services, calls.steps, calls.actions)
    return value


async def _run_errand(services: HandlerServices, run: Run, packed: bytes, scope: anyio.CancelScope) -> None:
    """No hook sees it, and it may wait for any time."""
    scope.deadline = math.inf
    if packed == ERASING:
        await services.wait(partial(services.erasures.request, run, ""))
    else:
        await run_errand(services.for_cells, run, *unpack_value(packed))


async def _call_declared(services: HandlerServices, run: Run, calls: Calls, packed: bytes) -> object:
    if services.call_in_process is not None:
        return await services.call_in_process(calls, packed)
    payload = unpack_typed(packed, services.agent.payload_type(run.spec.kind), what="the payload")
    if run.spec.poll is not None:
        return await poll_forever(services.for_sources, run, run.spec.poll)
    if run.spec.merge is not None:
        merge = partial(call_handler, calls)
        return await resolve(run, world=services.world, memory=services.memory, merge=merge)
    return await call_handler(calls, payload)


def _final(group: ExceptionGroup) -> Exception | None:
    """Of the errors of what ran at once, as steps in an `asyncio.TaskGroup`: one after which no plain retry helps."""
    found = group.subgroup((WaitTimeout, StepsChanged, PayloadInvalid, PayloadTooLarge))
    return next(iter(_leaves(found))) if found is not None else None


def _leaves(group: ExceptionGroup) -> Iterator[Exception]:
    for error in group.exceptions:
        yield from _leaves(error) if isinstance(error, ExceptionGroup) else (error,)


def _tell_where(run: Run, error: BaseException, *, late: bool) -> None:
    """Where a handler stood when its time was up, or when what it awaited was cancelled. Whoever cancels it knows."""
    if late or not is_cancelled():
        why = f"timed out after {run.spec.timeout_s:g} s" if late else "awaits what was cancelled"
        cure = "If it needs longer, pass a larger timeout= to @agent.task." if late else ""
        log.warning("task %s, attempt %d %s: %s%s", run.task, run.attempt, why, storable(trace(error)), cure)


def _describe(run: Run, error: BaseException) -> str:
    revive_loggers()
    expected = isinstance(error, ActonceError)
    text = storable(str(error) if expected else trace(error))
    level = logging.DEBUG if run.unloaded else logging.WARNING  # its cleanup code was refused, which is no failure
    advice = _wrapped_limit(error) or _advice(error)
    log.log(level, "task %s, attempt %d failed: %s", run.task, run.attempt, text.rstrip() + advice if advice else text)
    return told(error) + advice


def _wrapped_limit(error: BaseException) -> str:
    """Return the message of a `QuotaSpent` that a client or a task group has wrapped, so that a chat can show it."""
    causes = related(error, implicit=False)
    return next((f" ({one})" for one in causes if one is not error and isinstance(one, QuotaSpent)), "")


def _advice(error: BaseException) -> str:
    """Nothing marks a dict that was a model, since it must stay a plain dict, and may come from an earlier release."""
    causes = (one for one in related(error, implicit=False) if isinstance(one, AttributeError))
    return WAS_A_MODEL if any("'dict' object has no attribute" in told(one) for one in causes) else ""
