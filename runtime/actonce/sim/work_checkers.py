"""Invariants of steps and cancellations, written as in `checkers.py`, and the full tables of checkers."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise

from actonce.sim import checkers
from actonce.sim.archive_checkers import whole_state
from actonce.sim.checkers import Checker, long_apart
from actonce.sim.cluster import Cluster
from actonce.sim.conversation_checkers import ORDER
from actonce.sim.elections import is_guarded
from actonce.sim.function_calls import FunctionCalls
from actonce.sim.history import Event, Runner
from actonce.sim.memory_checker import memory_counts_once
from actonce_crdt import read_note


def steps_once(cluster: Cluster) -> Iterator[str]:
    """No function of a step begins after that step was finished, anywhere: but for the sides of a long partition."""
    finished: dict[tuple[str, str], list[Event]] = defaultdict(list)
    for event in cluster.history.of("step finished"):
        finished[_step(event)].append(event)
    over = _started_over(cluster)
    rerouted = _rerouted(cluster)
    for event in cluster.history.of("step begun"):
        for earlier in finished.get(_step(event), []):
            before = earlier.at < event.at and str(event.facts[1]) not in over
            before = before and rerouted.get(str(event.facts[1]), math.inf) > event.at
            if before and not long_apart(cluster, _runner(earlier), _runner(event), event.at, pauses=False):
                task, label = _step(event)
                yield (
                    f"{task}: step {label!r} began on {event.facts[0]} at {event.at:.3f}, "
                    f"finished on {earlier.facts[0]} at {earlier.at:.3f}"
                )
                break


def steps_ran(cluster: Cluster) -> Iterator[str]:
    """What the document calls a step's result is what its function returned, on the replica that says so."""
    ran = {(str(event.facts[0]), *_step(event)) for event in cluster.history.of("step ran")}
    for engine in cluster.live()[:1]:
        for step in whole_state(engine).steps.values():
            if step.name and read_note(step)[0] is None and (step.author, step.task, step.name) not in ran:
                yield f"{step.task}: step {step.name!r} is remembered by {step.author}, where it never ran"


def effects_called_once(cluster: Cluster) -> Iterator[str]:
    """The function of an effect is called once, or once on each side of a long partition.

    It may be called again after a refusal, a lookup or an operator's answer, or if its options allow a resend.
    """
    calls: dict[str, list[Event]] = defaultdict(list)
    for event in cluster.history.of("effect called"):
        calls[str(event.facts[3])].append(event)
    allowed = {str(event.facts[3]) for event in cluster.history.of("effect may repeat")}
    for key, events in calls.items():
        for earlier, event in pairwise(events):
            if key not in allowed and not long_apart(cluster, _runner(earlier), _runner(event), event.at, pauses=False):
                yield f"{key}: called by {earlier.facts[0]} at {earlier.at:.3f} and {event.facts[0]} at {event.at:.3f}"


def functions_returned_once(cluster: Cluster, functions: FunctionCalls) -> Iterator[str]:
    """No function acts twice, whatever an operator has answered, except without a guard in a long partition.

    A repeat after a lookup is only counted: a fake service in the agent's file knows only the calls of its own process.
    So is one that the policy "repeat" asks for.
    """
    for key, earlier, call in functions.doubled():
        one, other = ((each.world.name, each.world.process.pid) for each in (earlier, call))
        has_guard = is_guarded(cluster, key)
        is_split = not has_guard and long_apart(cluster, one, other, call.at, pauses=False)
        if not is_split and not call.properties.can_lookup and call.on_doubt != "repeat":
            yield f"{key}: performed by {one[0]} at {earlier.at:.3f} and {other[0]} at {call.at:.3f}"


def cancelled_quiet(cluster: Cluster) -> Iterator[str]:
    """No effect of a task passes the gate of a process that has read the task's cancellation."""
    tasks = checkers.effect_tasks(cluster)
    read: dict[tuple[int, str], float] = {}
    for event in cluster.history.of("cancel read"):
        read.setdefault((event.pid, str(event.facts[1])), event.at)
    known = [item for engine in cluster.live() for item in whole_state(engine).tasks.items()]
    reopened = {task for task, state in known if state.reopen is not None}
    for event in cluster.history.of("publish"):
        task = tasks.get(str(event.facts[1]), "")
        since = read.get((event.pid, task))
        if since is not None and event.at > since and task not in reopened:
            name = event.facts[0]
            yield (
                f"{event.facts[1]}: left {name} at {event.at:.3f}, after {name} had read that it was cancelled "
                f"at {since:.3f}"
            )


def _step(event: Event) -> tuple[str, str]:
    return str(event.facts[1]), str(event.facts[3])


def _runner(event: Event) -> Runner:
    return str(event.facts[0]), event.pid


def _started_over(cluster: Cluster) -> set[str]:
    """Tasks whose steps were all voided, by the rule of their kind."""
    return {step.task for engine in cluster.live() for step in whole_state(engine).steps.values() if not step.name}


def _rerouted(cluster: Cluster) -> dict[str, float]:
    """By task, when a step that had raised first ran again. The handler may have taken another path from there."""
    found: dict[str, float] = {}
    for event in cluster.history.of("step rerun"):
        found.setdefault(str(event.facts[1]), event.at)
    return found


SAFETY: tuple[Checker, ...] = (*checkers.SAFETY, steps_once, steps_ran, effects_called_once, cancelled_quiet, *ORDER)
LIVENESS: tuple[Checker, ...] = (*checkers.LIVENESS, memory_counts_once)
