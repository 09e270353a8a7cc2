"""Quota invariants: limits at the provider, checked after the run, and permit conservation, checked at every step."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
from collections.abc import Callable, Iterator
from functools import partial

from actonce.features.quotas import transfers
from actonce.model.quotas import BURST, Resource
from actonce.sim.cluster import Cluster
from actonce.sim.provider import Uses, over_bucket, over_periods, over_window
from actonce.sim.world import EPOCH_S

STEP_S = 0.02
"""Permits are counted at this interval, and at each arrival at the provider."""


def limits_kept(cluster: Cluster) -> Iterator[str]:
    """The provider never saw more than the limit, by a sliding window and by a token bucket."""
    for resource in resources(cluster):
        quota = resource.key.partition("/")[0]
        unit = resource.unit.removesuffix(BURST)
        calls = sorted(cluster.feed.provider.calls, key=lambda call: call.at)
        uses: Uses = [(call.at, call.units.get(unit, 0)) for call in calls if call.quota == quota]
        for text in over(resource, uses, partial(clock_error_s, cluster)):
            yield f"{resource.key}: {text}"
            break


def clock_error_s(cluster: Cluster, at: float) -> float:
    """By how much a replica may be wrong then about the turn of a day: its wall clock was set a little off, or so much
    that it goes on by the clock that counts suspend, which drifts."""
    return max(
        abs(node.wall_offset_s) if abs(node.wall_offset_s) <= transfers.CALENDAR_SKEW_S else abs(node.rate - 1.0) * at
        for node in cluster.nodes.values()
    )


def over(resource: Resource, uses: Uses, error_s: Callable[[float], float] = lambda at: 0.0) -> Iterator[str]:
    """Violations of one limit. `error_s`: how wrong clocks may be at a time."""
    if resource.calendar:
        yield from over_periods(uses, resource.limit, lambda at: resource.period(EPOCH_S + at), error_s)
    else:
        yield from over_window(uses, resource.limit, resource.window_s)
        yield from over_bucket(uses, resource.limit, resource.limit / resource.window_s)


def resources(cluster: Cluster) -> list[Resource]:
    """Of the agent that the live replicas run."""
    found = {r.key: r for engine in cluster.live() for spec in engine.agent.quotas.values() for r in spec.resources}
    return [found[key] for key in sorted(found)]


def permits_return(cluster: Cluster) -> Iterator[str]:
    """Once the replicas have converged, every permit that was created has a holder."""
    for engine in cluster.live()[:1]:
        for key, resource_state in engine.quotas.resource_states.items():
            state = resource_state.account.state()
            held = {holder: state.held(holder) for holder in state.holders}
            if sum(held.values()) != state.founded - state.destroyed or min(held.values(), default=0) < 0:
                yield f"{key}: {held} do not add up to {state.founded} less {state.destroyed}"
            if state.founded - state.destroyed != resource_state.account.resource.limit:
                yield f"{key}: {state.founded} rights were founded, {state.destroyed} destroyed"


def conserved(cluster: Cluster) -> Iterator[str]:
    """By each holder's own count, there are no more permits than the limit right now, and each is in one place."""
    believed: dict[str, dict[str, int]] = {}
    limits: dict[str, int] = {}
    departures = (item for engine in cluster.live() for item in engine.ledger.state.departures.items())
    retired = {holder for holder, entry in departures if entry.cause == "retired"}
    for node in cluster.nodes.values():
        if node.engine is None or node.world is None:
            continue
        for key, resource_state in node.engine.quotas.resource_states.items():
            account = resource_state.account
            permits = resource_state.permits
            limits[key] = account.resource.limit
            if account.leased and (node.world.dead or resource_state.pool.until <= node.world.now()):
                continue  # its lease has ended: it uses nothing, and a majority may have taken what it believes to hold
            may_act = not node.world.dead and node.engine.membership.settled is not None
            if (account.holder in retired and not may_act) or key in node.engine.quotas.overdrafts.debts:
                continue  # it uses nothing until it has read what was taken, or until the surplus is withdrawn
            believed.setdefault(key, {})[account.holder] = account.held
            opened = account.pooled + account.opening + account.cold
            if node.world.dead or node.engine.quotas.left or node.engine.gate.shut:
                continue
            if not (permits.total <= account.pooled and opened <= account.open <= account.held):
                yield (
                    f"{node.name}, {key}: holds {account.held}, open {account.open}: pooled {account.pooled} (really "
                    f"{permits.total}), opening {account.opening}, cold {account.cold}"
                )
    for key, rights in sorted(believed.items()):
        if sum(rights.values()) > limits[key]:
            yield f"{key}: {rights} are more than {limits[key]}"


class PermitMonitor:
    """Checks permit conservation while a simulation runs."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        cluster.feed.provider.on_call = self.check

    def check(self) -> None:
        """Check now, and record any violations."""
        if len(self._cluster.failures) < 5:
            at = self._cluster.loop.time()
            self._cluster.failures += [f"at {at:.3f} s {text}" for text in conserved(self._cluster)]

    async def run(self) -> None:
        """Check at every step, until cancelled."""
        while True:
            await asyncio.sleep(STEP_S)
            self.check()
