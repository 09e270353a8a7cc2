"""Reports on quotas, the rate limits and budgets that all replicas share, and warns of their troubles. Read-only.

A quota has one or more limits, such as requests per minute. Each limit is divided into *permits*, which replicas hold,
spend and pass to each other. A *holder* is written "name/journal id". Only the *founder* creates and destroys permits.
`features/quotas/escrow.py` explains the states of a permit.

Reports count in the *units* of the limit. One unit costs `price` permits. That is 1, unless the agent is split into
cells, which divide a limit by paying more permits for each unit (`features/quotas/division.py`).

In `engine.quotas`, `resource_states` maps the key of each limit to its state. `awaits_slots` says that this mesh is a
new cell, which has no hash slots and no permits yet.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime

from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.facade.status import elections
from actonce.facade.status.results import LimitRow, PoolStatus, QuotaReport
from actonce.features.quotas.division import indivisible
from actonce.features.quotas.resource_state import ResourceState
from actonce.model.quotas import ALARMS


def quotas(engine: Engine) -> QuotaReport:
    """Permits, usage, waiting calls, transfers and cool-downs. Durations are in seconds."""
    service = engine.quotas
    now = engine.world.now()
    pools: dict[str, PoolStatus] = {
        name: {
            "waiting": pool.waiting,
            "lease_s": round(pool.until - now, 1) if math.isfinite(pool.until) else None,
            "adaptive_factor": round(pool.factor(now), 3),
            "cooling_s": {scope or "all": round(at - now, 1) for scope, at in sorted(pool.cool.items()) if at > now},
        }
        for name, pool in sorted(service.pools.items())
    }
    return {
        "replica": engine.me.name,
        "founders": [_name_of(holder) for holder in service.founders],
        "quotas": pools,
        "limits": [_limit(engine, resource_state) for _, resource_state in sorted(service.resource_states.items())],
        "warnings": list(map(str, warnings(engine))),
    }


def _name_of(holder: str) -> str:
    """Return the name of the replica in a holder's id."""
    return holder.partition("/")[0]


def _limit(engine: Engine, resource_state: ResourceState) -> LimitRow:
    account = resource_state.account
    permits = resource_state.permits
    resource = resource_state.account.resource
    state = account.state()
    present = engine.quotas.needs.present()
    needs = {name: engine.quotas.needs.of(name, resource.key) for name in sorted(present.values())}
    needs[engine.me.name] = resource_state.needs
    price = engine.quotas.price.now
    holders = {name: state.held(holder) // price for holder, name in sorted(present.items())}
    stranded_permits = Counter[str]()
    for holder, count in engine.quotas.gone(resource_state).items():
        stranded_permits[_name_of(holder)] += count
    gone = {name: -(-count // price) for name, count in stranded_permits.items()}  # rounded up
    if engine.follow:  # a follower cannot tell who is present, so all holders seem gone to it
        holders = gone
        needs = {}
        gone = {}
    return {
        "limit": resource.key,
        "units": _share_of(engine, resource.limit),
        "declared": resource.limit,
        "per": resource.calendar or f"{resource.window_s:g}s",
        "held": account.held // price,
        "free": (max(0, account.sealed) + max(0, permits.free)) // price,
        "in_use": (permits.in_use + permits.busy_total + account.cold) // price,
        "waiting": permits.queued // price,
        "transfers": account.transfers,
        "rights_given": account.given,
        "overshoot": permits.overshoot // price,
        "spent": resource_state.spent // price if resource.calendar else None,
        "holders": holders,
        "needs": {name: need.demand // price for name, need in needs.items()},
        "gone": gone,
    }


def overview(engine: Engine) -> dict[str, dict[str, int]]:
    """Return the figures of each limit for `status`, in its units."""
    price = engine.quotas.price.now
    figures = {}
    for key, resource_state in sorted(engine.quotas.resource_states.items()):
        account = resource_state.account
        permits = resource_state.permits
        figures[key] = {
            "units": _share_of(engine, account.resource.limit),
            "declared": account.resource.limit,
            "held": account.held // price,
            "in_use": (permits.in_use + permits.busy_total) // price,
            "waiting": permits.queued // price,
            "taken": permits.taken // price,
            "largest": permits.largest,
            "transfers": account.transfers,
            "overshoot": permits.overshoot // price,
        }
    return figures


def _share_of(engine: Engine, limit: int) -> int:
    """What this mesh may use of a limit: all of it, unless it is one of several cells."""
    return 0 if engine.quotas.awaits_slots else limit // engine.quotas.price.now


def warnings(engine: Engine) -> Iterator[Problem]:
    """Health warnings: why a quota allows less than it could."""
    service = engine.quotas
    for name, pool in sorted(service.pools.items()):
        if service.overdrafts.blocks(pool.spec):
            yield Problem(
                f"overdrawn quota: {name}",
                f"quota {name}: permits were taken from a replica that had already given them away. Calls wait until "
                "the surplus is withdrawn. Wait: that takes one window or budget period at most.",
            )
        elif pool.until <= engine.world.now() and elections.minority(engine):
            yield Problem(
                f"quota without majority: {name}",
                f"quota {name}: this replica has lost contact with a majority of the roster. It uses none of "
                f"its permits, which the majority may reclaim. {elections.restore(engine)}",
            )
    if not service.awaits_slots:
        for text in indivisible(service.divided, service.price.lasting):
            yield Problem(f"indivisible quota: {text.what}", f"{text}. Calls that need it fail.")
        for key, resource_state in sorted(service.resource_states.items()):
            yield from _wrong_number_of_permits(engine, key, resource_state)
            yield from _stranded_permits(engine, key, resource_state)
            yield from _high_usage(engine, key, resource_state)
    if service.calm_wall.jumped_s:
        yield Problem(
            "clock jump",
            f"the wall clock is off by {service.calm_wall.jumped_s:.0f} s after a jump. Calendar budgets keep "
            "following the time before the jump. Check the clock (NTP).",
        )


def _wrong_number_of_permits(engine: Engine, key: str, resource_state: ResourceState) -> Iterator[Problem]:
    """Warn if the founder has not yet created the permits of a limit, or not adjusted them to a changed limit."""
    state = resource_state.account.state()
    limit = resource_state.account.resource.limit
    if not engine.quotas.founders:
        return
    existing = state.founded - state.destroyed
    if not state.founded:
        may_be_unread = not engine.follow and engine.membership.settled is None
        if not may_be_unread:
            yield Problem(f"no permits: {key}", f"{key}: no permits exist yet. Calls wait. {_founder_action(engine)}")
    elif existing != limit:
        yield Problem(
            f"wrong number of permits: {key}",
            f"{key}: {existing} permits exist for a limit of {limit}. The new limit is not fully in "
            f"effect. {_founder_action(engine)}",
        )


def _stranded_permits(engine: Engine, key: str, resource_state: ResourceState) -> Iterator[Problem]:
    """Warn of permits whose holder is gone. A follower cannot tell who is."""
    if engine.follow:
        return
    limit = resource_state.account.resource.limit
    for holder, count in engine.quotas.gone(resource_state).items():
        action = _stranded_action(engine, resource_state, holder)
        yield Problem(
            f"stranded permits: {key} {_name_of(holder)}",
            f"{count} of {limit} permits of {key} are held by {_name_of(holder)}, which is gone. No other "
            f"replica can use them. {action}",
        )


def _high_usage(engine: Engine, key: str, resource_state: ResourceState) -> Iterator[Problem]:
    """Warn of a budget that has reached one of `ALARMS`, and of calls that used more than they had estimated."""
    service = engine.quotas
    reached = resource_state.reached
    wall = service.calm_wall.read()
    if reached:
        period_ends = resource_state.account.resource.period_ends(wall)
        ends = datetime.fromtimestamp(period_ends, UTC).strftime("%Y-%m-%d %H:%M")
        consequence = "Calls will wait once it is spent."
        if reached >= ALARMS[-1]:
            consequence = f"Calls that need more wait until {ends} UTC."
        passed = [f"budget alarm: {key} {alarm}" for alarm in ALARMS if alarm < reached]
        yield Problem(
            f"budget alarm: {key} {reached}",
            f"{resource_state.alarm_text(reached)}. {consequence} Reduce usage or raise the budget.",
            implies=passed,
        )
    if resource_state.permits.overshoot:
        yield Problem(
            f"overshoot: {key}",
            f"{key}: {resource_state.permits.overshoot // service.price.now} more units were used here than "
            "estimated. The provider's limit may be exceeded. Raise the estimates.",
        )


def _stranded_action(engine: Engine, resource_state: ResourceState, holder: str) -> str:
    """The action for permits whose holder is not among the members."""
    name, _, journal = holder.partition("/")
    spec = resource_state.pool.spec
    lease_s = engine.quotas.lease_s(spec.name)
    if engine.membership.settled is None or engine.electorate.hears((name, journal)):
        return "Wait until the replicas that are starting or leaving have finished."
    is_leased = lease_s and engine.quotas.leases.reclaims(spec, holder)
    if is_leased:
        return f"Wait: a majority of the roster reclaims them {lease_s:g} s after it last heard from {name}."
    restart = f"Restart {name} on its data folder. If that is lost,"
    if engine.electorate.version is not None and not engine.electorate.can_decide:
        return f"{restart} restore a majority of the voters, and then retire it."
    return f"{restart} run `actonce retire {name}`."


def _founder_action(engine: Engine) -> str:
    """The action for a wrong number of permits: only the founder creates and destroys them."""
    founders = engine.quotas.founders
    who = _name_of(founders[0]) if founders else ""  # where meshes have merged, only the first founder acts
    if not engine.follow and engine.quotas.succession.awaits_lender():
        return (
            f"The founder has just left, so {who} raises a limit only after a while. If the founder will not return, "
            "run `actonce quota --found` on one replica."
        )
    if engine.follow or not engine.quotas.has_lost_founder:
        return f"Keep {who} running and connected: it adjusts the permits."
    return (
        f"Only {who} can adjust the permits, and its data folder is not in use. Start it there, or if that is "
        "lost, run `actonce quota --found` on one replica."
    )


def waits(engine: Engine, task: str) -> list[tuple[float, str]]:
    """(unix time, note) for each call of the task on this replica that waits or waited for a quota."""
    now = engine.world.wall()
    waiting = [
        (wait.wall, f"{task} has waited {now - wait.wall:.2f} s for quota {wait.quota}: {current_reason()}")
        for wait, current_reason in engine.quotas.waiting.values()
        if wait.task == task
    ]
    return waiting + [
        (wait.wall, f"{task} waited {wait.seconds:.2f} s for quota {wait.quota}: {wait.why}")
        for wait in engine.quotas.waits
        if wait.task == task
    ]
