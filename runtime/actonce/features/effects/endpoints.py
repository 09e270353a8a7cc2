"""A sink's endpoints on one replica, with a circuit breaker for each and failover between them.

A request that an endpoint refused temporarily was certainly not performed, so it goes to the next one at once. A
request that may have been performed does not fail over. It is in doubt and is resolved as usual, and any resend prefers
an endpoint without recent failures. While no endpoint is available, effects wait here, before the gate, and this does
not count as an attempt.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

import anyio

from actonce.core.breaker import FAILURES_MAX, Breaker
from actonce.core.errors import ConfigError, GateClosed, SinkRefused, SinkUnknown, told
from actonce.core.problems import Problem
from actonce.core.sink import (
    Gate,
    Locating,
    RecipientPaused,
    RecipientRefused,
    Sink,
    dedupes_concurrent,
    is_lookup_built_in,
    is_stamping,
    look_up,
    lookup_lag_s,
    paused_until,
    shorten,
)
from actonce.core.values.receipts import check_no_coroutine
from actonce_crdt import Json


def _sink_key(sink: Sink, key: str) -> str:
    """Return an idempotency key in the form that this sink takes."""
    return shorten(key) if getattr(sink, "short_key", False) else key


class Failover:
    """A sink that fails over between several endpoints, in order of preference.

    Args:
        one_store: all endpoints front one service, which deduplicates keys and answers lookups across them.
            Without it, an effect that may have been performed at one endpoint is never sent to another. It is
            looked up at all of them if all support lookups; otherwise the task's `on_doubt` policy applies.
    """

    def __init__(self, *sinks: Sink, one_store: bool = False) -> None:
        if not sinks:
            raise ConfigError("Failover() needs at least one sink")
        self.sinks = sinks
        self.one_store = one_store
        # None leaves the window to the endpoints. Separate stores cannot deduplicate each other's keys.
        self._window_s: float | None = None if one_store or len(sinks) == 1 else 0.0
        self.dedupe_concurrent = all(map(dedupes_concurrent, sinks))
        self.publish_timeout_s = max(sink.publish_timeout_s for sink in sinks)
        self.lookup_lag_s = max(map(lookup_lag_s, sinks))
        self.is_lookup_built_in = all(map(is_lookup_built_in, sinks))
        lookups = [sink.can_lookup for sink in sinks]
        self.can_lookup = any(lookups) if one_store else all(lookups)
        self._pool = endpoint_pool(self)

    @property
    def dedupe_window_s(self) -> float:
        """As in `Sink`. An endpoint may shorten its window once it has seen its service."""
        return min(sink.dedupe_window_s for sink in self.sinks) if self._window_s is None else self._window_s

    @dedupe_window_s.setter
    def dedupe_window_s(self, window_s: float) -> None:
        self._window_s = window_s

    async def publish(self, body: Json, key: str, fence: int, gate: Gate) -> Json:
        """As `Sink.publish`."""
        return await self._pool.publish(body, key, fence, gate)

    async def lookup(self, key: str) -> Json | None:
        """As `Sink.lookup`."""
        return await self._pool.lookup(key)

    def stamped(self, body: Json, wall_s: float) -> Json:
        """As `Stamping.stamped`; every endpoint gets the same body."""
        for sink in self.sinks:
            body = sink.stamped(body, wall_s) if is_stamping(sink) else body
        return body

    async def aclose(self) -> None:
        """Close every endpoint."""
        for sink in self.sinks:
            await sink.aclose()


@dataclass(slots=True, eq=False)
class Endpoint:
    """One endpoint of a sink, with its breaker."""

    sink: Sink
    breaker: Breaker = field(default_factory=Breaker)
    rejected: dict[str, str] = field(default_factory=dict)
    """Effect key -> reason, for the first permanent refusals since its last success."""

    @property
    def label(self) -> str:
        """The endpoint's name for display."""
        named = getattr(self.sink, "url", None) or getattr(self.sink, "path", None)
        return str(named) if named is not None else type(self.sink).__name__


class EndpointPool:
    """Publishes and looks up through the endpoints of one sink. Used on the handler loop only."""

    def __init__(self, sinks: Iterable[Sink], *, one_store: bool) -> None:
        self.endpoints = [Endpoint(sink) for sink in sinks]
        self._one_store = one_store
        self._moved = anyio.Event()

    async def publish(self, body: Json, key: str, fence: int, gate: Gate) -> Json:
        """As `Sink.publish`. If an endpoint refuses temporarily, the next one that is available is tried at once.

        Raises:
            SinkRefused, SinkUnknown: every error of a sink becomes one of these. What `gate` raises passes through.
        """
        untried = list(self.endpoints)
        while True:
            endpoint = await self._chosen(untried)
            untried.remove(endpoint)
            try:
                with _ReportToBreaker(self, endpoint):
                    receipt: Json = await endpoint.sink.publish(body, _sink_key(endpoint.sink, key), fence, gate)
                    check_no_coroutine(receipt)
                    endpoint.rejected.clear()
                    return receipt
            except SinkRefused as refusal:
                may_hit_every_post = refusal.permanent and not isinstance(refusal, RecipientRefused)
                if may_hit_every_post and len(endpoint.rejected) < FAILURES_MAX:
                    endpoint.rejected[key] = refusal.reason
                if refusal.permanent or not any(_wait_s(other) == 0.0 for other in untried):
                    raise

    @property
    def needs_body(self) -> bool:
        """Whether `lookup` must be given the effect's body."""
        return any(isinstance(endpoint.sink, Locating) for endpoint in self.endpoints)

    async def lookup(self, key: str, body: Json = None) -> Json | None:
        """As `Sink.lookup`. With one store, any endpoint's answer counts. Otherwise "absent" needs all of them."""
        untried = [endpoint for endpoint in self.endpoints if endpoint.sink.can_lookup]
        while True:
            endpoint = await self._chosen(untried)
            untried.remove(endpoint)
            try:
                with _ReportToBreaker(self, endpoint):
                    receipt: Json = await look_up(endpoint.sink, _sink_key(endpoint.sink, key), body)
            except SinkRefused, SinkUnknown:
                if not self._one_store or not untried:
                    raise
                continue
            if receipt is not None or self._one_store or not untried:
                return receipt

    async def _chosen(self, among: Sequence[Endpoint]) -> Endpoint:
        """Pick the first available endpoint, preferring those without a recent failure, and enter its breaker."""
        free = await self._free(among)
        now = anyio.current_time()
        chosen = min(free, key=lambda endpoint: endpoint.breaker.shy_until > now)
        chosen.breaker.enter()
        return chosen

    async def _free(self, among: Sequence[Endpoint]) -> list[Endpoint]:
        """Return the endpoints that may be tried now. Wait until there is one."""
        while not (free := [endpoint for endpoint in among if _wait_s(endpoint) == 0.0]):
            with anyio.move_on_after(min(map(_wait_s, among), default=math.inf)):
                await self._moved.wait()
        return free

    @property
    def is_backing_off(self) -> bool:
        """Whether a publish would have to wait."""
        return all(_wait_s(endpoint) > 0.0 for endpoint in self.endpoints)

    @property
    def backoff_s(self) -> float:
        """The least time until an endpoint's backoff ends. It is negative if one has ended already."""
        ends = (max(endpoint.breaker.backoff_until, paused_until(endpoint.sink)) for endpoint in self.endpoints)
        return min(ends) - anyio.current_time()

    async def wait_for_backoff(self) -> None:
        """Wait until an endpoint may be tried."""
        await self._free(self.endpoints)

    def moved(self) -> None:
        """Wake the waiters after a breaker changed."""
        moved = self._moved
        self._moved = anyio.Event()
        moved.set()


class _ReportToBreaker:
    """Reports a request's outcome to the endpoint's breaker. Any unexpected error becomes SinkUnknown."""

    def __init__(self, pool: EndpointPool, endpoint: Endpoint) -> None:
        self._pool = pool
        self._endpoint = endpoint

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        breaker = self._endpoint.breaker
        now = anyio.current_time()
        match error:
            case None | SinkRefused(permanent=True):
                breaker.succeeded()
            case RecipientPaused():
                breaker.left()
            case SinkRefused():
                breaker.failed(now, error.reason, error.retry_after_s or 0.0)
            case SinkUnknown():
                breaker.failed(now, error.reason)
            case GateClosed():
                breaker.left()
            case Exception():  # a sink that breaks its contract may have done anything
                breaker.failed(now, told(error))
                self._pool.moved()
                raise SinkUnknown(breaker.why) from error
            case _:
                breaker.left()
        self._pool.moved()


def _wait_s(endpoint: Endpoint) -> float:
    """Return how long the endpoint must not be tried, because of its breaker or its sink's rate limit."""
    now = anyio.current_time()
    return max(endpoint.breaker.wait_s(now), paused_until(endpoint.sink) - now)


def endpoint_pool(sink: Sink) -> EndpointPool:
    """A new endpoint pool for this sink, with all breakers closed."""
    if isinstance(sink, Failover):
        return EndpointPool(sink.sinks, one_store=sink.one_store)
    return EndpointPool((sink,), one_store=True)


class EndpointPools:
    """One replica's endpoint pools, by sink. Replicas never share them: see `core/breaker.py`."""

    def __init__(self) -> None:
        self._pools: dict[str, EndpointPool] = {}

    def to(self, name: str, sink: Sink) -> EndpointPool:
        """The endpoint pool of this sink. Call on the handler loop."""
        if name not in self._pools:
            self._pools[name] = endpoint_pool(sink)
        return self._pools[name]

    def backing_off(self) -> list[Problem]:
        """A health warning for each endpoint that is backing off. Safe on any thread."""
        return [
            Problem(
                f"sink backs off: {name} {endpoint.label}",
                f"sink {name} ({endpoint.label}) is backing off after {endpoint.breaker.failures} failures in a row: "
                f"{endpoint.breaker.why}. Posts wait, or use another endpoint. Check the service behind it.",
            )
            for name, pool in sorted(self._pools.copy().items())
            for endpoint in pool.endpoints
            if endpoint.breaker.rests
        ]

    def rejecting(self) -> list[Problem]:
        """A health warning for each endpoint that rejects everything, as with a revoked token. Safe on any thread."""
        warnings: list[Problem] = []
        for name, pool in sorted(self._pools.copy().items()):  # copies, since the handler loop may change the dicts
            for endpoint in pool.endpoints:
                reasons = [*endpoint.rejected.copy().values()]
                if len(reasons) >= FAILURES_MAX:
                    warnings.append(
                        Problem(
                            f"sink refuses: {name} {endpoint.label}",
                            f"sink {name} ({endpoint.label}) permanently refuses every post of this replica: "
                            f"{reasons[-1]}. Tasks that post there fail. Fix the cause, then "
                            "`actonce dead retry` them.",
                        )
                    )
        return warnings
