"""Explains the state of the tie-breaker to an operator. Read-only. The rules are in `guards/tie_breaker.py`."""

from __future__ import annotations

from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.facade.status import overload
from actonce.facade.status.results import TieBreakerStatus
from actonce.guards.tie_breaker import Found

THEN_WAITS = "If one of two voters fails, the other waits."
DECIDING = (
    "the other voter does not answer. Tasks wait until the tie-breaker has decided which replica goes on. "
    "Wait a few seconds."
)
SAME_LOCK = "Give all replicas the same --lock."


def is_armed(engine: Engine) -> bool:
    """Whether the roster has two voters, each of which could go on without the other."""
    electorate = engine.electorate
    if electorate.version is None or len(electorate.version.voters) != 2 or _trouble(engine):
        return False
    return electorate.is_stable and electorate.is_majority(engine.membership.view.members) and engine.pairing.is_usable


def is_deciding(engine: Engine) -> bool:
    """Whether a voter of a pair that misses the other can expect the tie-breaker's answer in a moment."""
    tie_breaker = engine.pairing.tie_breaker
    if tie_breaker is None or engine.membership.settled is None:
        return False
    return tie_breaker.found is Found.OPEN and not tie_breaker.problem


def facts(engine: Engine) -> TieBreakerStatus | None:
    """The tie-breaker as `status` shows it. None for a replica that has none."""
    tie_breaker = engine.pairing.tie_breaker
    if tie_breaker is None:
        return None
    return {"service": tie_breaker.where, "is_armed": is_armed(engine), "trouble": _trouble(engine)}


def degraded(engine: Engine) -> list[Problem]:
    """Health warnings about the tie-breaker, and about the kinds that wait for it."""
    warnings = [trouble] if (trouble := _trouble(engine)) else []
    kinds = ", ".join(sorted(filter(engine.guards.awaits_upgrade, engine.guards.fenced_kinds)))
    if kinds and engine.versions.holdouts():
        warnings.append(
            Problem(
                "kinds await an upgrade",
                f"tasks of {kinds} do not start on this replica, because {upgrade_wait(engine)}",
            )
        )
    return warnings


def upgrade_wait(engine: Engine) -> str:
    """Say why a fenced kind waits while the mesh is upgraded."""
    holdouts = ", ".join(engine.versions.holdouts()) or "another replica"
    return (
        f"{holdouts} may still use the locks of guard='fenced' in Actonce 0.9.0. Upgrade and start each replica, or "
        "run `actonce retire` for one that is gone for good."
    )


def _trouble(engine: Engine) -> Problem | None:
    tie_breaker = engine.pairing.tie_breaker
    if tie_breaker is None:
        return None
    name = f"the tie-breaker {tie_breaker.where}"
    if tie_breaker.problem:
        action = overload.advice(engine, (), "Restore it or the network.")
        return Problem(
            "tie-breaker unusable",
            f"{name} cannot be used: {tie_breaker.problem}. {THEN_WAITS} {action}",
        )
    if tie_breaker.found is Found.MISSING:
        return Problem(
            "tie-breaker lacks register",
            f"{name} lacks the register of this roster. {THEN_WAITS} If this lasts while both are up: {SAME_LOCK}",
        )
    if tie_breaker.found is Found.CLOSED and not engine.electorate.has_majority:
        return Problem(
            "tie-breaker closed",
            f"{name} has let the other voter go on alone. This replica may lack its work, and waits for it. "
            + overload.advice(engine, (), "Start it, or restore the network."),
        )
    peers = engine.membership.member_peers()
    if len(peers) == 1 and peers[0].metadata is not None and not peers[0].metadata.breaks_ties:
        return Problem(
            "peer lacks tie-breaker",
            f"{peers[0].member.name} has no tie-breaker. This mesh of two has only one voter. {SAME_LOCK}",
        )
    return None
