"""Control commands in a simulation, and the invariants of effects after a command is read and acknowledged."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
from collections.abc import Iterator
from contextlib import suppress

from actonce.core.control_commands import Ordered
from actonce.core.errors import NotSettled, WrongState
from actonce.sim.checkers import Checker, long_apart
from actonce.sim.cluster import Cluster
from actonce.sim.history import Event
from actonce.tasks.control_state import target_of

RESUME_EVERY_S = 0.5


def issue_command(cluster: Cluster, name: str, mode: str, key: str = "agent") -> None:
    """Issue a control command at this replica, if it is up. A paused replica handles it when it resumes."""
    node = cluster.nodes[name]
    if node.world is None or node.engine is None:
        return
    world = node.world
    engine = node.engine

    def acknowledged(ordered: Ordered) -> None:
        cluster.history.sometimes[f"{mode} acknowledged"] += 1
        in_force = ordered.switch in engine.controls.all
        if mode == "halt" and in_force:
            cluster.history.add("halt acknowledged", world.process.pid, name, key, ordered.switch.number)

    def ask() -> None:
        with suppress(NotSettled, WrongState):  # it is new here; an emergency stop stands
            engine.control.issue(target_of(key), mode, "", acknowledged)
            cluster.history.add("ordered", world.process.pid, name, key, mode)

    world.guard(ask)


async def resume_all(cluster: Cluster) -> None:
    """Resume repeatedly until no replica knows of a command in force: a resume undoes only what its author knew."""
    while True:
        await asyncio.sleep(RESUME_EVERY_S)
        known = {(engine.me.name, switch.key) for engine in cluster.live() for switch in engine.controls.all}
        for name, key in sorted(known):
            issue_command(cluster, name, "run", key)


def halted_quiet(cluster: Cluster) -> Iterator[str]:
    """Nothing passes the gate of a process that has read an emergency stop."""
    read: dict[tuple[int, str], float] = {}
    for event in cluster.history.events:
        if event.what == "halt read":
            read[event.pid, str(event.facts[1])] = event.at
        elif event.what == "halt over":
            del read[event.pid, str(event.facts[1])]
        elif event.what == "publish":
            for key in _keys(event):
                if (event.pid, key) in read:
                    name, effect = event.facts[:2]
                    since = read[event.pid, key]
                    yield f"{effect}: left {name} at {event.at:.3f}, after it had read to stop {key} at {since:.3f}"


def acknowledged_quiet(cluster: Cluster) -> Iterator[str]:
    """Nothing passes any gate between the acknowledgement of an emergency stop and the next resume.

    The exception is a process that was long partitioned from the replica that issued the stop. It was not in play.
    """
    asked: dict[str, float] = {}
    acknowledged: dict[str, Event] = {}
    resumed: dict[str, float] = {}
    for event in cluster.history.events:
        key = str(event.facts[1]) if len(event.facts) > 1 else ""
        if event.what == "ordered":
            if event.facts[2] == "halt" and key not in acknowledged:
                asked[key] = event.at
            elif event.facts[2] == "run":
                acknowledged.pop(key, None)
                resumed[key] = event.at
        elif event.what == "halt acknowledged" and resumed.get(key, -1.0) < asked.get(key, 0.0):
            acknowledged.setdefault(key, event)
        elif event.what == "publish":
            for one in _keys(event):
                halt = acknowledged.get(one)
                if halt is None:
                    continue
                runner = (str(event.facts[0]), event.pid)
                other = (str(halt.facts[0]), halt.pid)
                if not long_apart(cluster, runner, other, event.at, pauses=False):
                    yield (
                        f"{event.facts[1]}: left {event.facts[0]} at {event.at:.3f}, after {halt.facts[0]} was told at "
                        f"{halt.at:.3f} that all had stopped {one}"
                    )


def _keys(publish: Event) -> tuple[str, str, str]:
    """The targets that this effect belongs to."""
    kind = str(publish.facts[1]).partition("/")[0]
    return "agent", f"kind:{kind}", f"replica:{publish.facts[0]}"


SAFETY: tuple[Checker, ...] = (halted_quiet, acknowledged_quiet)
