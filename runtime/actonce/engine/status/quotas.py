"""What a replica can tell about its quotas, as JSON-like dictionaries and sentences. It changes nothing."""

from __future__ import annotations

import math
from collections.abc import Iterator
from datetime import UTC, datetime

from actonce.engine.engine import Engine
from actonce.engine.status.results import LimitRow, PoolStatus, QuotaReport
from actonce.features.quotas.leases import takeable
from actonce.features.quotas.resource_state import ResourceState
from actonce.model.quotas import ALARMS


def quotas(engine: Engine) -> QuotaReport:
    """Rights, use, waiting, transfers and cool-downs. Durations in seconds."""
    found, now = engine.quotas, engine.world.now()
    pools: dict[str, PoolStatus] = {
        name: {
            "waiting": pool.waiting,
            "lease_s": round(pool.until - now, 1) if math.isfinite(pool.until) else None,
            "adaptive_factor": round(pool.factor(now), 3),
            "cooling_s": {scope or "all": round(at - now, 1) for scope, at in sorted(pool.cool.items()) if at > now},
        }
        for name, pool in sorted(found.pools.items())
    }
    return {
        "replica": engine.me.name,
        "founders": [holder.partition("/")[0] for holder in found.founders],
        "quotas": pools,
        "limits": [_limit(engine, slot) for _, slot in sorted(found.slots.items())],
        "warnings": list(warnings(engine)),
    }


def _limit(engine: Engine, slot: ResourceState) -> LimitRow:
    account, permits, resource = slot.account, slot.permits, slot.account.resource
    state, present = account.state(), engine.quotas.needs.present()
    needs = {name: engine.quotas.needs.of(name, resource.key) for name in sorted(present.values())}
    needs[engine.me.name] = slot.needs
    holders = {name: state.held(holder) for holder, name in sorted(present.items())}
    gone = {holder.partition("/")[0]: count for holder, count in engine.quotas.gone(slot).items()}
    if engine.follow:  # it cannot tell who is gone
        holders, needs, gone = gone, {}, {}
    return {
        "limit": resource.key,
        "units": resource.limit,
        "per": resource.calendar or f"{resource.window_s:g}s",
        "held": account.held,
        "free": max(0, account.sealed) + max(0, permits.free),
        "in_use": permits.in_use + permits.busy_total + account.cold,
        "waiting": permits.queued,
        "transfers": account.transfers,
        "rights_given": account.given,
        "overshoot": permits.overshoot,
        "spent": slot.spent if resource.calendar else None,
        "holders": holders,
        "needs": {name: need.demand for name, need in needs.items()},
        "gone": gone,
    }


def warnings(engine: Engine) -> Iterator[str]:
    """Why a quota gives less than it could, each a sentence."""
    found = engine.quotas
    for name, pool in sorted(found.pools.items()):
        if pool.until <= engine.world.now() and not engine.follow:
            why = "out of touch with a majority of the roster, which may take its rights"
            yield f"quota {name}: not used here, {why}"
    for key, slot in sorted(found.slots.items()):
        state, resource = slot.account.state(), slot.account.resource
        if not state.founded:
            if found.founders and (engine.follow or engine.membership.settled is not None):  # else it may yet read them
                yield f"{key}: no rights exist yet; {_maker(engine)}"
        elif state.founded - state.destroyed != resource.limit and found.founders:
            made = state.founded - state.destroyed
            yield f"{key}: {made} rights exist for a limit of {resource.limit}; {_maker(engine)}"
        for holder, count in found.gone(slot).items() if not engine.follow else ():
            name = holder.partition("/")[0]
            lease_s = found.lease_s(slot.pool.spec.name)
            ends = f"they come back with {name}, on its data folder; if that is lost, give the quota another name"
            if lease_s and takeable(state, holder) > 0:
                ends = f"a majority of the roster takes them {lease_s:g} s after it last heard of {name}"
            yield f"{count} of {resource.limit} rights of {key} are held by {name}, which is gone: {ends}"
        reached, wall = slot.reached, found.calm_wall.read()
        if reached:
            ends = datetime.fromtimestamp(resource.period_ends(wall), UTC).strftime("%Y-%m-%d %H:%M")
            then = f"; calls that need more wait until {ends} UTC" if reached >= ALARMS[-1] else ""
            yield slot.alarm_text(reached) + then
        if slot.permits.overshoot:
            yield f"{key}: {slot.permits.overshoot} more were used here than estimated"
    if found.calm_wall.jumped_s:
        yield f"the wall clock is off by {found.calm_wall.jumped_s:.0f} s: calendar budgets go on by the old one"


def _maker(engine: Engine) -> str:
    """Who makes rights, and takes them away."""
    founders = engine.quotas.founders
    who = ", ".join(holder.partition("/")[0] for holder in founders[:1])
    if engine.follow or not engine.quotas.has_lost_founder:
        return f"{who} changes that when it can"
    how = "if that is lost, run `actonce quota --found` on one replica"
    return f"only {who} can change that, on a data folder that is not in use: {how}"


def waits(engine: Engine, task: str) -> list[tuple[float, str]]:
    """(unix time, sentence) of each call of this task that had to wait for a quota, or waits, as far as it ran here."""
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
