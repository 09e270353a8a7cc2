"""Reports on followers, as seen by a member or by a follower itself. Read-only.

A follower is a read-only replica, started with --follow. It takes no part in the members' heartbeats, so it does not
know which of them are live. It gets its entries over the *overlay*: links to a few neighbours, which pass entries on.
"""

from __future__ import annotations

from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.facade.status import overload
from actonce.facade.status.results import OverlayStatus, ReplicaRow
from actonce.mesh.followers.dissemination import Dissemination
from actonce_crdt import TaskState

MESH_MAX = 12
"""The number of members that a mesh is designed for. All exchange heartbeats, and each needs recent contact with all
to act.
"""


def degraded(engine: Engine) -> list[Problem]:
    """Health warnings about a follower without contact, or a mesh with too many members."""
    if engine.follow:
        return _out_of_touch(engine)
    count = len(engine.membership.view.members)
    if count > MESH_MAX:
        return [
            Problem(
                "too many members",
                f"the mesh has {count} members, more than the {MESH_MAX} it is designed for. Every member waits "
                "for every other, so traffic and stalls grow. Let replicas that need not act run with --follow.",
            )
        ]
    return []


def _out_of_touch(engine: Engine) -> list[Problem]:
    dissemination = engine.dissemination
    if dissemination.in_touch:
        return []
    age_s = dissemination.views.age_s(engine.world.now())
    if age_s == float("inf"):
        return [
            Problem(
                "follower out of touch",
                "this follower has not heard from any member yet. It shows only what its journal holds. "
                + overload.advice(engine, (), "Check --join and the network."),
            )
        ]
    return [
        Problem(
            "follower out of touch",
            f"this follower has not heard from any member for {age_s:.0f} s. Its data may be older than that. "
            + overload.advice(engine, (), "Check the members and the network."),
        )
    ]


def begin(engine: Engine) -> str:
    """Advise how to start a mesh when there is no replica to sync with.

    This is part of the warning of any replica that has not caught up, follower or not. `engine.begins` says that no
    replica has acted on this journal. On any other journal --new alone is not enough: the replicas that wrote it may be
    alive but unreachable, and a stray --new would repeat their work.
    """
    if engine.cell.founding.is_founder:  # it is to start a cell, and waits only for the directory of cells
        return "It first needs the directory."
    if engine.witness is not None and not engine.agent.tasks:  # a witness without the agent's code
        return "Start a replica that runs the agent, and name its address in --join."
    if engine.begins and engine.gossip.sessions:  # it has links, but to no replica that it could sync with
        return "Wait for the replicas that it has reached. If none has --new or --bootstrap-expect, give one --new."
    if engine.begins:
        return "If this is the first replica of a mesh, start it with --new."
    return (
        "If all members are lost, run `actonce journal export` here and `actonce journal import` into an "
        "empty folder, then start there with --new."
    )


def waits(state: TaskState) -> str | None:
    """The wait reason on a follower, which does not know who is live."""
    return "this replica only follows. It cannot tell why a task waits. Ask a member." if state.done is None else None


def facts(engine: Engine) -> OverlayStatus:
    """Describe the overlay: the links with a follower on at least one side. Ages are in seconds.

    `known` counts the addresses of followers that could become neighbours. `hops` is the distance to a member, and
    `word_age_s` the age of the latest news from one. The `eager` neighbours are sent every update, while the others are
    only told what there is to fetch.
    """
    views = engine.dissemination.views
    now = engine.world.now()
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
    """The overlay neighbours, as rows of `Status.replicas`."""
    rows: list[ReplicaRow] = []
    for name, neighbour in sorted(dissemination.views.active.items()):
        session = dissemination.lines.get(name)
        rows.append(
            {
                "name": name,
                "incarnation": session.metadata.incarnation if session is not None else 0,
                "state": "member" if neighbour.contact.member else "follower",
                "linked": session is not None,
                "contact_age_s": round(now - neighbour.heard, 3),
                "view": None,
                "address": neighbour.contact.address,
            }
        )
    return rows
