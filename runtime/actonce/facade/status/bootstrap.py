"""What a replica that was started with `bootstrap_expect` is waiting for. Read-only."""

from __future__ import annotations

from actonce.mesh.bootstrap import Bootstrap, Obstacle

ADDRESSES_NAMED_MAX = 8


def warning(bootstrap: Bootstrap) -> str:
    """The fact, the consequence and the action, for a replica that has never been a member."""
    fact, action = _explain(bootstrap)
    return f"bootstrapping: {fact}. This replica does not act yet. {action}"


def _explain(bootstrap: Bootstrap) -> tuple[str, str]:
    waiting = bootstrap.waiting()
    names = ", ".join(waiting.names)
    expect = bootstrap.expect
    seeds = sorted(bootstrap.seeds.addresses) if bootstrap.seeds is not None else []
    match waiting.obstacle:
        case Obstacle.MESH_EXISTS:
            return (
                f"a mesh exists already (known to {names}), so no new one is bootstrapped",
                "It joins by itself once a member is ready, so wait if one is starting. Otherwise start or reconnect "
                "one. If all are lost, restore the mesh with `actonce journal import`, or stop all replicas and empty "
                "their --data folders to begin anew.",
            )
        case Obstacle.SEARCHING:
            return "looking for an existing mesh before bootstrapping one", "Wait a few seconds."
        case Obstacle.REFUSED:
            return "a replica that may belong to an existing mesh refuses this one", "Fix the cause of the refusal."
        case Obstacle.UNLISTED:
            named = ", ".join(seeds[:ADDRESSES_NAMED_MAX]) + (", ..." if len(seeds) > ADDRESSES_NAMED_MAX else "")
            return (
                f"no --join address ({named}) leads to this replica, so it can join a mesh but not bootstrap one",
                "To let it take part, list its address in --join on all replicas. Behind NAT or a proxy, also pass "
                "that address as --advertise.",
            )
        case Obstacle.OTHER_EXPECTATION:
            return (
                f"--bootstrap-expect is {expect} here, and differs on {names}",
                "Start all replicas with the same number.",
            )
        case Obstacle.TOO_FEW:
            return (
                f"found {len(waiting.names)} of {expect} expected replicas ({names}) and no existing mesh",
                "Start the other replicas, or check --join and the network.",
            )
        case Obstacle.NO_MAJORITY:
            return (
                f"the replicas {names} are no majority of the --join addresses ({len(seeds)} here), so the others "
                "could bootstrap a second mesh",
                "Raise --bootstrap-expect, or shorten --join, on all replicas.",
            )
        case Obstacle.UNDECIDED:
            return (
                f"a set of first members was accepted, and {names} may have started the mesh",
                f"Start or reconnect {names}. If that is impossible, stop all replicas and empty their --data folders.",
            )
        case Obstacle.AGREEING:
            return f"{names} are agreeing to bootstrap a mesh", "If this lasts, check the status of each of them."
