"""What a replica can tell about followers and, if it is one, about itself. Reads the engine, changes nothing."""

from __future__ import annotations

from actonce.engine.engine import Engine
from actonce.engine.status.results import OverlayStatus, ReplicaRow
from actonce.mesh.followers.dissemination import Dissemination
from actonce_crdt import TaskState

MESH_MAX = 12
"""Members that a mesh is meant for. Each hears from each, and nobody acts without a fresh word of all."""


def degraded(engine: Engine) -> list[str]:
    """Reasons why this replica does less than it should, as far as followers and large meshes are concerned."""
    if engine.follow:
        return _out_of_touch(engine.dissemination, engine.world.now())
    count = len(engine.membership.view.members)
    if count > MESH_MAX:
        return [
            f"{count} members, more than the {MESH_MAX} that a mesh is meant for: all wait for each of them, and each "
            "hears from each; let those that need not act run with --follow"
        ]
    return []


def _out_of_touch(dissemination: Dissemination, now: float) -> list[str]:
    if dissemination.in_touch:
        return []
    age_s = dissemination.views.age_s(now)
    if age_s == float("inf"):
        return ["has not heard of any member yet: what it shows is what its journal holds"]
    return [f"has not heard of any member for {age_s:.0f} s: what it shows may be older than that"]


def begin(engine: Engine) -> str:
    """How a mesh begins where nobody is left to sync with. Not by --new alone on a journal that holds what others did:
    they may live on, out of reach, and one --new too many would have it done again."""
    if engine.begins:
        return "the first of a mesh needs --new"
    return (
        "if all members are lost, `actonce journal export` what this one holds, `actonce journal import` that into an "
        "empty folder, and start there with --new"
    )


def waits(state: TaskState) -> str | None:
    """As `obstacles.waits`, of a replica that does not know who is live."""
    return "this replica only follows: ask a member what it waits for" if state.done is None else None


def facts(engine: Engine) -> OverlayStatus:
    """The links with a follower on at least one side. Ages in seconds."""
    views, now = engine.dissemination.views, engine.world.now()
    age_s = views.age_s(now)
    return {
        "follows": engine.follow,
        "neighbours": sorted(views.active),
        "known": len(views.known.passive),
        "hops": views.hops(now) if engine.follow else None,
        "word_age_s": round(age_s, 3) if engine.follow and age_s != float("inf") else None,
        "eager": sorted(engine.dissemination.tree.eager),
        "traffic": dict(sorted(engine.dissemination.counts.items())),
    }


def neighbours(dissemination: Dissemination, now: float) -> list[ReplicaRow]:
    """As replicas of `reporting.status`."""
    rows: list[ReplicaRow] = []
    for name, neighbour in sorted(dissemination.views.active.items()):
        line = dissemination.lines.get(name)
        rows.append(
            {
                "name": name,
                "incarnation": line.metadata.incarnation if line is not None else 0,
                "state": "member" if neighbour.contact.member else "follower",
                "linked": line is not None,
                "contact_age_s": round(now - neighbour.heard, 3),
                "view": None,
                "address": neighbour.contact.address,
            }
        )
    return rows
