"""Status and health warnings of quotas. Read-only."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime

from actonce.engine.engine import Engine
from actonce.engine.status.results import LimitRow, PoolStatus, QuotaReport
from actonce.features.quotas.division import indivisible
from actonce.features.quotas.leases import takeable
from actonce.features.quotas.resource_state import ResourceState
from actonce.model.quotas import ALARMS
from actonce_crdt import FIRST_VERSION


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
        "founders": [holder.partition("/")[0] for holder in service.founders],
        "quotas": pools,
        "limits": [_limit(engine, resource_state) for _, resource_state in sorted(service.slots.items())],
        "warnings": list(warnings(engine)),
    }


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
    by_name = Counter[str]()
    for holder, count in engine.quotas.gone(resource_state).items():
        by_name[holder.partition("/")[0]] += count
    gone = {name: -(-count // price) for name, count in by_name.items()}
    if engine.follow:  # it cannot tell who is gone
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
    """The figures of each limit for `status`, in its units."""
    price = engine.quotas.price.now
    return {
        key: {
            "units": _share_of(engine, one.account.resource.limit),
            "declared": one.account.resource.limit,
            "held": one.account.held // price,
            "in_use": (one.permits.in_use + one.permits.busy_total) // price,
            "waiting": one.permits.queued // price,
            "taken": one.permits.taken // price,
            "largest": one.permits.largest,
            "transfers": one.account.transfers,
            "overshoot": one.permits.overshoot // price,
        }
        for key, one in sorted(engine.quotas.slots.items())
    }


def _share_of(engine: Engine, limit: int) -> int:
    """What this mesh may use of a limit: all of it, unless it is one of several cells."""
    return 0 if engine.quotas.awaits_slots else limit // engine.quotas.price.now


def warnings(engine: Engine) -> Iterator[str]:
    """Health warnings: why a quota allows less than it could."""
    service = engine.quotas
    for name, pool in sorted(service.pools.items()):
        if service.overdrafts.blocks(pool.spec):
            yield (
                f"quota {name}: permits were taken from a replica that had already given them away. Calls wait until "
                "the surplus is withdrawn. Wait: that takes one window or budget period at most."
            )
        elif pool.until <= engine.world.now() and not engine.follow:
            yield (
                f"quota {name}: this replica has lost contact with a majority of the roster. It uses none of "
                "its permits, which the majority may reclaim. Restart the missing voters or restore the "
                "network."
            )
    if not service.awaits_slots:
        yield from (f"{text}. Calls that need it fail." for text in indivisible(service.divided, service.price.lasting))
    for key, resource_state in sorted(service.slots.items()) if not service.awaits_slots else ():
        state = resource_state.account.state()
        resource = resource_state.account.resource
        if not state.founded:
            if service.founders and (engine.follow or engine.membership.settled is not None):  # else they may be unread
                yield f"{key}: no permits exist yet. Calls wait. {_founder_action(engine)}"
        elif state.founded - state.destroyed != resource.limit and service.founders:
            made = state.founded - state.destroyed
            yield (
                f"{key}: {made} permits exist for a limit of {resource.limit}. The new limit is not fully in "
                f"effect. {_founder_action(engine)}"
            )
        for holder, count in service.gone(resource_state).items() if not engine.follow else ():
            name = holder.partition("/")[0]
            action = _stranded_action(engine, resource_state, holder)
            yield (
                f"{count} of {resource.limit} permits of {key} are held by {name}, which is gone. No other "
                f"replica can use them. {action}"
            )
        reached = resource_state.reached
        wall = service.calm_wall.read()
        if reached:
            ends = datetime.fromtimestamp(resource.period_ends(wall), UTC).strftime("%Y-%m-%d %H:%M")
            consequence = "Calls will wait once it is spent."
            if reached >= ALARMS[-1]:
                consequence = f"Calls that need more wait until {ends} UTC."
            yield f"{resource_state.alarm_text(reached)}. {consequence} Reduce usage or raise the budget."
        if resource_state.permits.overshoot:
            yield (
                f"{key}: {resource_state.permits.overshoot // service.price.now} more units were used here than "
                "estimated. The provider's limit may be exceeded. Raise the estimates."
            )
    if service.calm_wall.jumped_s:
        yield (
            f"the wall clock is off by {service.calm_wall.jumped_s:.0f} s after a jump. Calendar budgets keep "
            "following the time before the jump. Check the clock (NTP)."
        )


def _stranded_action(engine: Engine, resource_state: ResourceState, holder: str) -> str:
    """The action for permits whose holder is not among the members."""
    name, _, journal = holder.partition("/")
    spec = resource_state.pool.spec
    is_upgraded = engine.ledger.mesh_version > FIRST_VERSION
    lease_s = engine.quotas.lease_s(spec.name)
    if engine.membership.settled is None or engine.electorate.hears((name, journal)):
        return "Wait until the replicas that are starting or leaving have finished."
    is_leased = lease_s and engine.quotas.leases.reclaims(spec, holder)
    if is_leased and (is_upgraded or takeable(resource_state.account.state(), holder) > 0):
        return f"Wait: a majority of the roster reclaims them {lease_s:g} s after it last heard from {name}."
    restart = f"Restart {name} on its data folder. If that is lost,"
    if engine.electorate.version is not None and not engine.electorate.can_decide:
        return f"{restart} restore a majority of the voters, and then retire it."
    if not is_upgraded and set(engine.versions.holdouts()) - {name}:
        return f"{restart} complete `actonce upgrade`, and then retire it."
    return f"{restart} run `actonce retire {name}`."


def _founder_action(engine: Engine) -> str:
    """The action for a wrong number of permits: only the founder creates and destroys them."""
    founders = engine.quotas.founders
    who = ", ".join(holder.partition("/")[0] for holder in founders[:1])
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
        (wait.wall, f"{task} has waited {now - wait.wall:.2f} s for quota {wait.quota}: {why()}")
        for wait, why in engine.quotas.waiting.values()
        if wait.task == task
    ]
    return waiting + [
        (wait.wall, f"{task} waited {wait.seconds:.2f} s for quota {wait.quota}: {wait.why}")
        for wait in engine.quotas.waits
        if wait.task == task
    ]
