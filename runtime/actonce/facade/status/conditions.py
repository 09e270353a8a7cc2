"""Health warnings about replicas that are up but make no progress, or that slow the others down."""

from __future__ import annotations

from collections.abc import Iterator

from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.facade.status import elections, overload
from actonce.mesh.condition import UNFIT, Condition, describe, gravest

_DISK = "Check its volume, or replace the replica."
_LINKS = "Check its network. If it is meant to be far away, give it a --region of its own."
_ACTIONS = {
    Condition.DISK_STALLED: _DISK,
    Condition.BLOBS_STALLED: _DISK,
    Condition.LOOP_BLOCKED: 'Move blocking calls into sync handlers, or use executor="process".',
    Condition.LOOP_STUCK: "Look for a handler that never returns.",
    Condition.DISTANT: _LINKS,
    Condition.SLOW: _LINKS,
}


def warnings(engine: Engine) -> Iterator[Problem]:
    """One for this replica and each linked peer that reports a condition."""
    membership = engine.membership
    if membership.condition:
        is_excluded = membership.is_excluded
        yield _warning(
            engine, membership.me.name, membership.condition, membership.round_trip_s, is_excluded=is_excluded
        )
    for name, peer in sorted(membership.peers.items()):
        if peer.linked and peer.condition:
            is_excluded = peer.member not in membership.view.members
            yield _warning(engine, name, peer.condition, peer.majority_round_trip_s, is_excluded=is_excluded)


def _warning(engine: Engine, name: str, condition: Condition, round_trip_s: float, *, is_excluded: bool) -> Problem:
    cause = gravest(condition)
    fact = f"replica {name} {describe(cause)}"
    if cause in (Condition.DISTANT, Condition.SLOW):
        fact += f", with round trips of {round_trip_s * 1000:.0f} ms"
    if is_excluded:
        consequence = "It is excluded until it recovers, and the others run its tasks."
    elif cause & UNFIT:
        consequence = "Work waits for it until a healthy replica excludes it."
    elif cause is Condition.LOOP_BLOCKED:
        consequence = "Its running tasks wait, and new ones go to other replicas."
    else:
        consequence = "Every post and every start of a turn waits for one of them."
    action = _ACTIONS[cause]
    if action == _LINKS:  # the round trips of an overloaded replica are long too
        action = overload.advice(engine, [name], action)
    if cause is Condition.LOOP_STUCK:
        action += " " + elections.restart_advice(engine, "Then restart the replica.", [name])
    causes = [f"{describe(bit)}: {name}" for bit in condition]
    if Condition.DISK_STALLED in condition and name == engine.me.name:
        causes.append("slow disk")
    return Problem(f"{describe(cause)}: {name}", f"{fact}. {consequence} {action}", implies=causes)
