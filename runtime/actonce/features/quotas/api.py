"""The handler side of `ctx.quota(...)`: wait for permits, use them, and reconcile the actual usage."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from types import TracebackType
from typing import Protocol

import anyio

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, GateClosed, QuotaBusy, QuotaSpent, QuotaTimeout
from actonce.core.limit_headers import UNBILLED, LimitNotice, read_complaint
from actonce.core.naming import as_seconds
from actonce.core.outage_errors import is_outage, is_unserved
from actonce.core.settings import KEY_BYTES_MAX
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.world import RunAsync
from actonce.features.quotas.pool import Pool, Waiter
from actonce.features.quotas.service import Quotas
from actonce.features.quotas.users import UserCharge, UserServices
from actonce.model.quotas import BURST, REQUESTS, spent_notice
from actonce.model.run import Run
from actonce.tasks.deadline import SLOT_KEPT_S, AttemptDeadline
from actonce.tasks.executor import Executor
from actonce_crdt import COUNT_MAX

PRIORITY_MAX = 10
SPENT_AFTER_S = 3.0
"""With `limit_per_user`: a budget counts as spent if no peer has sent permits in this time."""


class Spend:
    """The permits acquired for one call. Valid inside its `async with` block."""

    def __init__(
        self,
        pool: Pool,
        amounts: tuple[int, ...],
        price: int,
        scope: str,
        wall: Callable[[], float],
        tell: Callable[[LimitNotice, str], None],
        *,
        waits_outages_out: bool = False,
    ) -> None:
        self._waits_outages_out = waits_outages_out
        self._met_outage = False
        """The provider was down or busy, so the call does not count for its user."""
        self._is_free = False
        """It has met an outage that its task waits out. So many attempts must not use up a budget."""
        self._pool = pool
        self._amounts = amounts
        self._price = price
        self._scope = scope
        self._wall = wall
        self._tell = tell
        self._used = amounts
        self._sent = True
        self._refused: bool | None = None
        """Whether all answers were refusals; None: there was none."""

    def used(self, **units: int) -> None:
        """Report the call's actual usage where it differs from the estimate.

        Usage above the estimate is an overshoot: it is counted and reported, and later calls wait for it.

        Raises:
            ConfigError: the quota has no such unit, or the amount is not a non-negative integer.
        """
        spec = self._pool.spec
        used = list(self._used)
        for unit, amount in units.items():
            if unit not in spec.units or type(amount) is not int or not 0 <= amount <= COUNT_MAX:
                known = ", ".join(sorted(spec.units))
                raise ConfigError(f"used({unit}={amount!r}): quota {spec.name!r} counts {known}, in whole numbers")
            for index, one in enumerate(spec.resources):
                if one.unit.removesuffix(BURST) == unit:
                    used[index] = min(amount * self._price, COUNT_MAX)
        self._used = tuple(used)

    def unsent(self) -> None:
        """Declare that the call was certainly never sent. All its permits are returned for immediate reuse."""
        self._sent = False

    def cool(self, seconds: Duration, *, everything: bool = False) -> None:
        """Pause this quota on all replicas, as the provider requested.

        Args:
            seconds: the length of the pause, capped at `COOL_S_MAX`.
            everything: also pause calls of other scopes.
        """
        seconds = as_seconds(seconds, name="seconds")
        if not 0 <= seconds < math.inf:
            raise ConfigError(f"cool({seconds!r}): a number of seconds from 0")
        self._report_limit(LimitNotice(float(seconds), refused=False), everything)

    def answered(self, status: int, headers: Mapping[str, str], *, everything: bool = False) -> None:
        """Report an HTTP response. All replicas obey its rate-limit signals (429, 503, 529, Retry-After, quota
        headers).

        A call that is refused with 401 to 404, 429, 503 or 529 spends only the requests of a budget, unless `used` says
        otherwise. Under `retry_for`, a call that gets 408, 429 or 5xx spends nothing of a budget.
        """
        notice = read_complaint(status, headers, self._wall())
        self._refused = status in UNBILLED and self._refused is not False
        self._met_outage = status in (408, 429) or status >= 500
        self._is_free = self._waits_outages_out and self._met_outage
        if notice is not None:
            self._report_limit(notice, everything)

    def _observe_outage(self, *, is_unserved: bool) -> None:
        """Note that an outage has ended the block. A call that was served in part may be billed, so it is not free."""
        self._met_outage = True
        if self._pool.spec.limit_per_user and self._waits_outages_out and is_unserved and self._used is self._amounts:
            self._is_free = True

    def _report_limit(self, notice: LimitNotice, everything: bool) -> None:
        self._tell(notice, "" if everything else self._scope)

    def _spent(self) -> tuple[int, ...]:
        if self._is_free:
            rows = zip(self._pool.spec.resources, self._used, strict=True)
            return tuple(0 if one.calendar else count for one, count in rows)
        if not self._refused or self._used is not self._amounts:
            return self._used
        rows = zip(self._pool.spec.resources, self._amounts, strict=True)
        return tuple(0 if one.calendar and one.unit != REQUESTS else count for one, count in rows)

    def _end(self, error: BaseException | None, unsent: tuple[type[BaseException], ...]) -> tuple[int, ...]:
        """Release the permits, and return how many of them are spent."""
        if not self._sent or (error is not None and isinstance(error, unsent)):
            self._pool.give_back(self._amounts)
            return (0,) * len(self._amounts)
        spent = self._spent()
        self._pool.finish(self._amounts, spent, answered=error is None)
        return spent


class LimitNotices(Protocol):
    """What a handler needs of `Cooldown`."""

    def record_notice(self, quota: str, scope: str, notice: LimitNotice) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class QuotaServices(ThreadBridge):
    """The parts of a replica that `ctx.quota` uses."""

    executor: Executor
    quotas: Quotas
    cooling: LimitNotices
    users: UserServices
    pools: Mapping[str, Pool]
    """Used on the handler loop only."""


class Spending:
    """The async context manager returned by `Context.quota`."""

    def __init__(
        self,
        services: QuotaServices,
        run: Run,
        deadline: AttemptDeadline,
        pool: Pool,
        asked: Mapping[str, int],
        *,
        timeout_s: float | None,
        nowait: bool,
        priority: int,
        scope: str,
        unsent: tuple[type[BaseException], ...],
        find_user: Callable[[], Awaitable[str | None]] | None = None,
    ) -> None:
        if not -PRIORITY_MAX <= priority <= PRIORITY_MAX:
            raise ConfigError(f"priority={priority}: use -{PRIORITY_MAX} to {PRIORITY_MAX}; more is earlier")
        if not scope.isprintable() or len(scope.encode()) > KEY_BYTES_MAX:
            raise ConfigError(f"scope={scope!r}: use printable text of at most {KEY_BYTES_MAX} bytes")
        self._services = services
        self._run = run
        self._deadline = deadline
        self._pool = pool
        self._timeout_s = timeout_s
        self._nowait = nowait
        self._priority = priority
        self._scope = scope
        self._unsent = unsent
        self._find_user = find_user
        self._asked = asked
        self._units = pool.spec.amounts(asked, pool.price.lasting)
        self._spend: Spend | None = None
        self._charge: UserCharge | None = None

    async def __aenter__(self) -> Spend:
        assert self._spend is None, "a quota is entered once: call ctx.quota again"
        try:
            if self._pool.spec.limit_per_user:
                await self._charge_user()
            return await self._acquire()
        except BaseException:
            if self._charge is not None:
                self._services.tell(partial(self._charge.correct, 0))
            raise

    async def _charge_user(self) -> None:
        services, spec = self._services, self._pool.spec
        user = None if self._find_user is None else await self._find_user()
        if user is not None:
            self._charge = UserCharge(services.users, spec, user, services.world.wall())
            if not await services.ask(partial(self._charge.take, self._asked.get(REQUESTS, 1))):
                raise QuotaSpent(spent_notice(spec, by_user=True))

    async def _acquire(self) -> Spend:
        amounts, price = self._pool.cost(self._units), self._pool.price.now
        if not self._pool.take(amounts, self._scope):
            with self._deadline.waiting():
                waiter = await self._wait(amounts)
            amounts, price = waiter.amounts, waiter.price
        if self._run.revoked:  # a thread outlives its attempt: whoever has the task now makes this call
            self._pool.give_back(amounts)
            raise GateClosed(f"task {self._run.task!r} was taken over, or its handler has ended")
        wall, waits = self._services.world.wall, self._run.spec.retry_for_s is not None
        self._spend = Spend(self._pool, amounts, price, self._scope, wall, self._tell, waits_outages_out=waits)
        self._run.quotas_in_use.append(self._pool.spec.name)
        return self._spend

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.end(error)

    @property
    def spend(self) -> Spend | None:
        """The permits, once they are acquired."""
        return self._spend

    def end(self, error: BaseException | None) -> None:
        """Leave the block, on the handler loop."""
        assert self._spend is not None
        self._run.quotas_in_use.remove(self._pool.spec.name)
        if error is not None and is_outage(error):
            self._spend._observe_outage(is_unserved=is_unserved(error))
        spent = self._spend._end(error, self._unsent)
        if self._charge is not None and self._spend._met_outage:
            self._services.tell(partial(self._charge.correct, 0))
        elif self._charge is not None and spent != self._spend._amounts:
            spec = self._pool.spec
            requests = spent[spec.resources.index(spec.requests)] // self._spend._price
            self._services.tell(partial(self._charge.correct, requests))

    async def _wait(self, amounts: tuple[int, ...]) -> Waiter:
        pool = self._pool
        name = self._pool.spec.name
        began = self._services.world.now()
        why = pool.reason(amounts, self._scope)
        ends = math.inf if self._timeout_s is None else began + self._timeout_s
        parks = began + SLOT_KEPT_S
        lacks_since = math.inf
        self._services.tell(lambda: self._services.quotas.began_to_wait(self, self._run.task, name, self._why))
        waiter = pool.enqueue(amounts, self._scope, self._priority)
        checked = 1
        try:
            if self._nowait:
                await self._services.wait(self._services.quotas.when_opened)
                if not waiter.granted:
                    raise QuotaBusy(f"quota {name!r} has nothing free now: {why}")
            while not waiter.granted:
                if checked != pool.price.lasting:  # a split has changed the cell's share
                    checked = pool.price.lasting
                    pool.spec.amounts(self._asked, checked)
                now = self._services.world.now()
                if self._run.revoked:
                    raise GateClosed(f"task {self._run.task!r} was taken over")
                if now >= ends:
                    raise QuotaTimeout(f"waited {now - began:.1f} s for quota {name!r}: {why}")
                if now >= parks:
                    parks = math.inf
                    self._services.tell(lambda: self._services.executor.waits.begin_long_wait(self._run))
                until = min(ends, parks, pool.next_change() if pool.heads(waiter) else math.inf)
                if pool.spec.limit_per_user:
                    lacks_since = min(lacks_since, now) if pool.lacks_budget(waiter.amounts, self._scope) else math.inf
                    if now >= lacks_since + SPENT_AFTER_S:
                        raise QuotaSpent(spent_notice(pool.spec, by_user=False))
                    until = min(until, min(lacks_since, now) + SPENT_AFTER_S)
                with anyio.move_on_after(max(0.0, until - now)):
                    await waiter.poke.wait()
                pool.serve()
        except BaseException:
            pool.withdraw(waiter)
            raise
        finally:
            waited_s = self._services.world.now() - began
            self._services.tell(lambda: self._services.quotas.waited(self, self._run.task, name, waited_s, why))
            if parks == math.inf:
                self._services.tell(lambda: self._services.executor.waits.end_long_wait(self._run))
        return waiter

    def _why(self) -> str:
        return self._pool.reason(self._pool.cost(self._units), self._scope)

    def _tell(self, notice: LimitNotice, scope: str) -> None:
        name = self._pool.spec.name
        self._services.tell(lambda: self._services.cooling.record_notice(name, scope, notice))


class SyncSpending:
    """The context manager returned by `SyncContext.quota`. It waits and counts on the handler loop."""

    def __init__(self, spending: Spending, run: RunAsync) -> None:
        self._spending = spending
        self._run = run

    def __enter__(self) -> Spend:
        spend: Spend = self._run(self._spending.__aenter__)
        return spend

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        async def leave() -> None:
            await self._spending.__aexit__(kind, error, trace)

        self._run(leave)
