"""What must hold of forgetting. Checkers as in `checkers.py`, for scenarios in which outcomes are soon forgotten."""

from __future__ import annotations

import asyncio
import math
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from typing import Any

from actonce.engine.engine import Engine
from actonce.sim.archive_checkers import whole_state
from actonce.sim.checkers import long_apart, runs
from actonce.sim.cluster import Cluster
from actonce_crdt import State, is_settled


def never_again(cluster: Cluster) -> Iterator[str]:
    """No handler begins after the outcome of its task was known, but on the other side of a long partition; or only to
    a process that was killed in the next moment, before anybody need have heard of it.

    For scenarios in which nobody submits a key again later than its retention after its outcome.
    """
    killed = {event.pid: event.at for event in cluster.history.of("killed")}
    for task, begins in runs(cluster).items():
        known = cluster.history.outcomes.get(task)
        if known is None or killed.get(known[2], math.inf) <= known[0] + cluster.slack_s + UNHEARD_S:
            continue
        at, name, pid = known
        for event, _ in begins:
            other = (str(event.facts[0]), event.pid)
            if event.at > at and not long_apart(cluster, (name, pid), other, event.at, pauses=True):
                yield f"{task}: began on {other[0]} at {event.at:.3f}, its outcome was known on {name} at {at:.3f}"


def nothing_late(cluster: Cluster) -> Iterator[str]:
    """For scenarios in which nobody is away for longer than `forget_after_s`."""
    for engine in cluster.live():
        for task in engine.ledger.state.late:
            yield f"{task}: late on {engine.me.name}, though nobody was away for long"


def all_forgotten(cluster: Cluster) -> Iterator[str]:
    """After a while without work only what lives for ever, or waits for a person, is left."""
    for engine in cluster.live():
        state = whole_state(engine)
        document = engine.ledger.document
        waiting = {key for key in state.tasks if key in state.late or not _is_settled(state, key)}
        left = sorted(state.tasks.keys() - waiting - _dead_letters_with_their_needs(state))
        if left:
            yield f"{engine.me.name} still remembers {len(left)} tasks, such as {left[0]}"
        entries = document.entry_count - len(waiting) * len(document.logs()) * 8
        if entries > ENTRIES_LEFT_MAX * len(document.logs()):
            yield f"{engine.me.name} still holds {document.entry_count} entries: " + ", ".join(
                f"{log} {document.count(log)}" for log in document.logs()
            )


async def until_all_forgotten(cluster: Cluster, limit_s: float) -> bool:
    """Polls far less often than `Cluster.until`, because each look decodes the whole archive."""
    polls = math.ceil(limit_s / 0.25)
    for _ in range(polls):
        await asyncio.sleep(limit_s / polls)
        if not any(all_forgotten(cluster)):
            return True
    return False


def _dead_letters_with_their_needs(state: State) -> set[str]:
    """The dead letters, the tasks that they come after, and the children of those that can be retried."""
    failed = {key: one for key, one in state.tasks.items() if one.task and one.done and not one.done.ok}
    kept = {key for key, one in failed.items() if one.done.how in ("", "aside")}
    kept |= {other for key in kept for other in failed[key].task.after}
    parents = {key: one.task.parent for key, one in state.tasks.items() if one.task}
    while children := {key for key, parent in parents.items() if parent in kept and parent in failed} - kept:
        kept |= children
    return kept


def _is_settled(state: State, task: str) -> bool:
    return all(is_settled(state.effects[key]) for key in state.effects_of(task))


UNHEARD_S = 0.2
"""From an outcome to the moment when another replica has read it, without what slow links add: a disk and a link."""
ENTRIES_LEFT_MAX = 32
"""Entries a log: the roster, which lives for ever; floors, marks of the shortening, what is on its way."""


SIMULATED = ("actonce.sim.", "asyncio", "_asyncio")
"""Modules whose objects are not looked into: they are not the replica's."""


def sizes(engine: Engine) -> Iterator[tuple[str, int]]:
    """Where a container is, and how many things are in all that are there."""
    seen = {id(engine.ledger.state), id(engine.ledger.document)}  # they come and go: `all_forgotten` looks at them
    total: Counter[str] = Counter()
    todo: list[tuple[str, Any]] = [("engine", engine)]
    while todo:
        path, thing = todo.pop()
        kind = type(thing)
        if id(thing) in seen or kind in (str, bytes, int, float, bool, type(None)):
            continue
        seen.add(id(thing))
        if isinstance(thing, Mapping):
            total[path] += len(thing)
            todo += [(f"{path}[]", value) for pair in thing.items() for value in pair]
        elif isinstance(thing, list | tuple | set | frozenset | deque):
            total[path] += len(thing)
            todo += [(f"{path}[]", value) for value in thing]
        elif kind.__module__.startswith("actonce") and not kind.__module__.startswith(SIMULATED):
            slots = [name for one in kind.__mro__ for name in getattr(one, "__slots__", ())]
            names = [*getattr(thing, "__dict__", ()), *slots]
            todo += [(f"{path}.{name}", getattr(thing, name)) for name in names if hasattr(thing, name)]
    return iter(total.items())
