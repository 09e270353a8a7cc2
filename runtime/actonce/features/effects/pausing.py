"""The handler's side of the policies "pause" and "repeat" of `on_doubt`.

**Invariant: no handler is told that an effect failed while it may have happened.** Otherwise a handler whose charge
has timed out could go on to charge another card. So an unknown outcome suspends the handler, which is replayed when the
service or an operator may know more (`pauses.py`). So does the program's own cancellation of such an effect, as by
`asyncio.wait_for`, since the program would take that for a failure.

"repeat" differs in one respect. Where "pause" waits for an operator, it sends the effect again, until the service
accepts it or refuses it for good. That refusal reaches the handler, although an earlier request may have acted.

A call that has left is not cancelled with its handler. It runs in an asyncio task of its own, and its caller waits for
it, so the handler's clients stay open and the outcome is recorded.

Each replay makes a new `PausingEffect`. What one of them finds out, such as a late refusal or an empty lookup, reaches
the next through the effect's `Progress` (`core/sending.py`). `api.py` defines *plan* and *quiet*. In names, an
*action* is a post or a `ctx.effect`.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - outlasts the cancellation of the handler's tasks
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NoReturn

import anyio

from actonce.core.errors import EffectFailed, GateClosed, SinkRefused, SinkUnknown, storable
from actonce.core.outage_errors import VERDICT, has_replayed_response, is_outage
from actonce.core.sink import StoredRefusal, declared_lookup_lag_s, dedupes_concurrent
from actonce.features.effects.api import EffectServices, Post, log
from actonce.features.effects.function_sink import Failure, told_refusal
from actonce.features.effects.lookup_controls import FailedControl
from actonce.features.effects.outbox import Replay, Settle
from actonce.features.effects.pauses import Ending
from actonce.features.effects.restores import Restore
from actonce.features.effects.timeouts import OUTLASTS_S
from actonce.features.replay.operations import Operation
from actonce.features.replay.parallel.branches import GRACE_S
from actonce.features.steps.functions import inside
from actonce.model.run import Run
from actonce.tasks.executor import ERROR_CHARS_MAX
from actonce_crdt import Json

ASSUMED_LAG = (
    "its lookup has not found it, but the service may still be at work, so it is sent again only after 15 minutes: "
    "if the service never takes that long, declare lookup_lag (for a sink, lookup_lag_s)"
)


async def guard_action[Result](
    services: EffectServices,
    run: Run,
    operation: Operation,
    key: Callable[[], str],
    perform: Callable[[], Awaitable[Result]],
) -> Result:
    """Perform a whole call of `ctx.post` or `ctx.effect`, and keep its cancellation from passing for a failure.

    A cancellation that only repeats that of an earlier run stands. If the effect has left since, a later call with the
    same key has sent it, and the replay must reach that call to resolve it.

    Args:
        key: returns the effect's key, or "" while it has none.
    """

    def abandon() -> None:
        services.tell(partial(services.pauses.abandoned, run, key()))

    run.open_actions[abandon] = inside.get()  # `abandon` is called if the enclosing step ends without this effect
    try:
        return await perform()
    except (Exception, asyncio.CancelledError) as error:
        if isinstance(error, asyncio.CancelledError) and not operation.is_cancelled_again:
            await _on_engine(services, partial(services.pauses.cancelled, run, key()))
        # A step may go on to a fallback. Note how the call has ended, so that a replay of the step does the same.
        if inside.get() and key() and isinstance(error, EffectFailed | asyncio.CancelledError):
            text = storable(str(error))[:ERROR_CHARS_MAX] if isinstance(error, EffectFailed) else ""
            ending = Ending(text, vars(error).get(VERDICT), services.world.now() - run.claimed_at)
            services.tell(partial(services.pauses.failed, run, key(), ending))
        if not run.revoked:
            raise
    finally:
        del run.open_actions[abandon]
        if run.sent_actions:
            run.sent_actions.discard(key())
    await _stop()  # the run is revoked, so no `except` clause of the program may act on the error


class PausingEffect(Post):
    """A post that suspends its handler while it is in doubt. `functions.py` derives the same for `ctx.effect`."""

    _is_calling = False
    """A request has left, or a lookup has begun, and its outcome is not recorded yet."""
    _is_cancelled = False
    """The caller was cancelled. A call that has begun may finish, and no new request may leave."""
    _holds_replay = False
    """The handler was cancelled during a call, and is replayed when that ends."""
    _has_paused = False
    """`_wait` has told the engine when to replay the handler."""
    _restore: Restore | None = None
    """Set if the task may have acted in a history that was lost."""
    _failure = ""
    """Why the latest request of this run has left the outcome unknown."""
    _lookup_failure: SinkRefused | SinkUnknown | None = None
    """The error of this run's latest lookup."""
    _is_early_resend = False
    """The resend leaves before the effect is quiet. It may be refused only because the first request still runs."""

    async def _perform(self) -> Json:
        """Perform the post in an asyncio task of its own, so that a cancellation does not cut off its request."""
        services = self.services
        if inside.get() and self.run.steps:  # in a step, and an earlier run may have noted a failure
            await self._fail_as_before()
        task = asyncio.create_task(super()._perform())
        services.world.runner.keep(task)
        task.add_done_callback(self._ended)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            self._is_cancelled = True
            limit_s = 0.0
            if self._is_calling and not task.done():
                # Suspend the handler, and let the call finish. `_ended` then has the handler replayed.
                services.tell(partial(services.pauses.unload, self.run, math.inf))
                self._holds_replay = True
                limit_s = self.sink.publish_timeout_s + OUTLASTS_S
            else:
                services.tell(partial(services.pauses.cancelled, self.run, self.key))
            await _outlast(task, limit_s)
            raise
        return task.result()

    async def _fail_as_before(self) -> None:
        """Raise the error that this call has had in an earlier run of its step, or wait to be cancelled again."""
        pauses = self.services.pauses
        ending: Ending | None = await self.services.ask(
            lambda reply: reply(pauses.recorded_failure(self.run, self.key))
        )
        if ending is None:
            return
        if not ending.error:
            with self.deadline.waiting():
                await anyio.sleep(ending.run_s + GRACE_S)
        failed = EffectFailed(ending.error or f"effect {self.key!r} was cancelled in an earlier run")
        vars(failed)[VERDICT] = ending.outage_wait_s
        raise failed

    def _ended(self, task: asyncio.Task[Json]) -> None:
        """The post's own asyncio task has ended. Have the handler replayed if it was waiting for that."""
        if not task.cancelled():
            task.exception()  # a cancelled caller does not retrieve it, which asyncio would log
        has_outlived_run = self._is_calling and self.run.revoked
        if not self._has_paused and (self._holds_replay or has_outlived_run):
            self.services.tell(partial(self.services.pauses.resume, self.run.task))

    def _planned(self) -> None:
        self.run.sent_actions.add(self.key)

    def _without_receipt(self, plan: Replay) -> Json:
        if plan.is_dismissed:
            raise EffectFailed(f"effect {self.key!r} was in doubt, and an operator gave it up")
        # An answer from before version 8 has no `Note.UNSUPPLIED`, and its handler may have gone on with this value.
        return {"confirmed_by": "operator"} if plan.is_confirmed else super()._without_receipt(plan)

    def _is_resend_in_doubt(self, settled: str | None) -> bool:
        return False  # a lookup or an operator has said that the earlier requests did nothing

    def _restored(self, restore: Restore) -> None:
        self._restore = restore
        super()._restored(restore)

    def _is_refused_again(self, doubt: Settle, in_s: float = 0.0) -> bool:
        """After a restore, the window of deduplication counts from the backup: the key may be in use since then."""
        first_s = doubt.intended_s if self._restore is None else min(doubt.intended_s, self._restore.backup_s)
        return super()._is_refused_again(replace(doubt, intended_s=first_s), in_s)

    def _is_caller_gone(self) -> bool:
        """Whether the handler no longer waits for this post, so that only a replay can use what it finds out."""
        return self.run.revoked or self._is_cancelled

    # Sending

    def _leaving(self) -> None:
        if self._is_cancelled and not self._is_calling:
            raise GateClosed("the call was cancelled")
        self._is_calling = True

    async def _try(self, body: Json, gate: Callable[[], None]) -> object:
        """Make one request. A refusal that an earlier try has kept is delivered in its place."""
        progress = self._progress
        progress.on_late_end = self._thread_ended
        outcome = progress.refusal
        quiet_from = progress.quiet_from
        progress.forget_findings()
        generation = progress.generation
        if outcome is None:
            with progress.calling():
                outcome = await self._request(body, gate)
        if not isinstance(outcome, SinkRefused | Failure):
            return outcome
        is_latest = progress.generation == generation  # no other request has left meanwhile
        if self.in_doubt and not self._ends_doubt(outcome):
            if is_latest:
                progress.quiet_from = quiet_from  # this request did nothing, so the wait for the earlier ones goes on
            raise SinkUnknown(f"a resend was refused, which says nothing of the first request: {told_refusal(outcome)}")
        is_caller_gone = self._is_caller_gone()
        resolves_doubt = self.in_doubt and _is_stored(outcome)
        if is_latest and (is_caller_gone or resolves_doubt):
            # Keep the refusal for the next plan, which closes the doubt and then delivers it.
            progress.refusal = outcome
            progress.is_absent = True
        if is_caller_gone:
            await self._wait(0.0, lists=False)
        if resolves_doubt:
            self._is_calling = False
            raise GateClosed("the service has said how the first request ended")
        if isinstance(outcome, SinkRefused):
            raise outcome
        return outcome

    async def _request(self, body: Json, gate: Callable[[], None]) -> object:
        try:
            return await super()._request(body, gate)
        except GateClosed:
            self._is_calling = False
            raise

    def _ends_doubt(self, refusal: Failure | SinkRefused) -> bool:
        """Whether the handler may get the refusal of a resend, although the effect is in doubt."""
        is_lasting = not is_outage(refusal.error) if isinstance(refusal, Failure) else refusal.permanent
        return _is_stored(refusal) or (self.on_doubt == "repeat" and is_lasting and not self._is_early_resend)

    def _thread_ended(self, results: list[object]) -> None:
        """Record the result, if any, of a sync function that has outlived its timeout. Any thread."""
        services = self.services

        async def record() -> None:
            if results:
                await self._remember(results[0], "found")
            services.tell(partial(services.pauses.resume, self.run.task))

        def start() -> None:
            services.world.runner.start(record)

        services.tell(start)

    async def _pause(self, error: SinkRefused | SinkUnknown, attempt: int) -> None:
        """Handle a failed try. A refusal backs off as usual, and an unknown outcome is left to the next plan."""
        if isinstance(error, SinkRefused):
            self._is_calling = False
            return await super()._pause(error, attempt)
        self._failure = storable(error.reason)
        log.warning("effect %s is in doubt: %s", self.key, self._failure, exc_info=error.__cause__)
        self._observed.count_error()
        if self._is_caller_gone():
            await self._wait(0.0)
        self._is_calling = False

    # Resolving an in-doubt effect

    async def _is_settled(self, doubt: Settle) -> bool:
        """Try to resolve an in-doubt effect. Return False if it must be resent now, and True to ask for a new plan.

        Wherever it would have to wait, it suspends the handler: no call of `_wait` returns.
        """
        progress = self._progress
        if progress.quiet_from is None:
            progress.quiet_from = doubt.quiet_from
        # These are read before the lookup, since "absent" only counts if no request could act when the lookup began.
        stopped_s = self.services.world.now() - progress.quiet_from
        # "repeat" does not wait for a thread that has outlived its timeout, since that may never end.
        is_running = progress.awaited is not None if self.on_doubt == "repeat" else bool(progress.running)
        generation = progress.generation

        if not progress.is_absent and self._pool.is_backing_off:
            await self._wait(self._pool.backoff_s, backs_off=True)

        if not progress.is_absent and self.sink.can_lookup:
            is_quiet = stopped_s >= self.quiet_s and not is_running and not self._failure
            if await self._is_found(doubt, trusts_absence=is_quiet):
                return True
            may_be_sent_since = progress.generation != generation
            if may_be_sent_since:
                await self._wait(0.0)
            progress.is_absent = is_quiet and not self._lookup_failure
            if self._is_caller_gone():
                await self._wait(0.0)
            self._is_calling = False

        if progress.is_absent:  # as this run has just found, or an earlier one
            progress.is_absent = False
            self.services.tell(partial(self.services.pauses.allow_resend, self.run, self.key))
            return True

        # What is left is a resend that the service will deduplicate, or that "repeat" allows. The doubt stays open.
        await self._wait_to_resend(doubt, stopped_s, is_running=is_running)
        self._is_early_resend = stopped_s < self.quiet_s and (self.sink.can_lookup or dedupes_concurrent(self.sink))
        with self.deadline.for_others(self.services.gate, self.run):
            await self.services.wait(partial(self.services.outbox.fence, self.run, self.key))
        return False

    async def _wait_to_resend(self, doubt: Settle, stopped_s: float, *, is_running: bool) -> None:
        """Suspend the handler, unless a resend may leave now. The latest request has stopped `stopped_s` ago."""
        sink = self.sink
        if is_running:  # the end of the earlier call has the handler replayed
            await self._wait(0.0 if sink.can_lookup else math.inf, backs_off=True)
        # Many services deduplicate a key only once they have finished its first request.
        resend_in_s = 0.0 if dedupes_concurrent(sink) else max(0.0, sink.publish_timeout_s - stopped_s)
        quiet_in_s = max(0.0, self.quiet_s - stopped_s)
        if self._is_refused_again(doubt, in_s=resend_in_s):
            wait_s = resend_in_s
        elif self.on_doubt == "repeat":
            wait_s = quiet_in_s if sink.can_lookup else 0.0
        elif not sink.can_lookup:
            await self._wait(math.inf)  # until an operator answers
        elif self._lookup_failure:
            await self._wait(0.0, backs_off=True)
        else:
            is_lag_assumed = declared_lookup_lag_s(sink) is None and quiet_in_s > 0
            await self._wait(quiet_in_s, polls=True, advice=ASSUMED_LAG if is_lag_assumed else "")
        if wait_s > 0 or self._failure:
            # After a failure it backs off, so a dead service is called ever less often.
            await self._wait(wait_s, polls=sink.can_lookup)

    async def _is_found(self, doubt: Settle, *, trusts_absence: bool) -> bool:
        """Look the effect up, and record its receipt if it is there. If the lookup fails, set `_lookup_failure`."""
        self._is_calling = True
        self._lookup_failure = None
        try:
            return await self.find(doubt.body, trusts_absence=trusts_absence)
        except (SinkRefused, SinkUnknown) as error:
            self._lookup_failure = error
            if not self._progress.has_lookup_failed:  # lookups are repeated for as long as the effect is in doubt
                self._progress.has_lookup_failed = True
                log.warning("effect %s stays in doubt, since its lookup failed: %s", self.key, storable(error.reason))
            return False

    async def _wait(
        self, wait_s: float, *, lists: bool = True, backs_off: bool = False, polls: bool = False, advice: str = ""
    ) -> NoReturn:
        """Suspend the handler, and end this post. The arguments are those of `Pauses.pause`.

        Args:
            lists: False if the effect is not in doubt. The suspended handler is then only replayed.
        """
        pauses = self.services.pauses
        self._has_paused = True
        error = self._failure
        if isinstance(self._lookup_failure, FailedControl):
            advice = self._lookup_failure.reason
        elif self._lookup_failure is not None and not error:
            error = f"its lookup failed: {storable(self._lookup_failure.reason)}"
        pause = partial(
            pauses.pause, self.run, self.key, wait_s, error=error, advice=advice, backs_off=backs_off, polls=polls
        )
        await _on_engine(self.services, pause if lists else partial(pauses.resume, self.run.task))
        raise GateClosed(f"task {self.run.task!r} is paused, since effect {self.key!r} is in doubt")


def _is_stored(refusal: Failure | SinkRefused) -> bool:
    """Whether the service has repeated its answer to the first request with this key."""
    if isinstance(refusal, Failure):
        return has_replayed_response(refusal.error) and not is_outage(refusal.error)
    return isinstance(refusal, StoredRefusal)


async def _on_engine(services: EffectServices, call: Callable[[], None]) -> None:
    """Wait until the engine has made a call, which may cancel this handler."""
    services.tell(call)
    # The engine works in order, so it replies after that call. The time limit is for an engine that has stopped.
    with suppress(asyncio.CancelledError), anyio.move_on_after(OUTLASTS_S, shield=True):
        await services.wait(lambda reply: reply())


async def _outlast(task: asyncio.Task[Json], limit_s: float) -> None:
    """Wait for a task through any cancellation of this one, and cancel it after `limit_s`."""
    timer = asyncio.get_running_loop().call_later(limit_s, task.cancel)
    with anyio.CancelScope(shield=True):
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([task])
    timer.cancel()


async def _stop() -> NoReturn:
    """Cancel this asyncio task anew, so that no timer around it takes the cancellation for its own."""
    task = asyncio.current_task()
    assert task is not None
    task.cancel()
    await asyncio.sleep(0)
    raise AssertionError("a cancelled task went on")
