"""The order checker: the turns of a conversation run one at a time, in order, and each sees all earlier ones.

A reminder may pass a turn that is unloaded, and that turn a reminder that is.
A long partition excuses every rule but one: under a guard, the runs whose outcomes count still form one history.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations, pairwise

from actonce.engine.engine import Engine
from actonce.features.memory.scopes import local_name, scope_of
from actonce.sim.checkers import Checker, long_apart
from actonce.sim.cluster import Cluster
from actonce.sim.history import Runner
from actonce.sim.turn_log import Begun, ConversationLog


def turns_one_at_a_time(cluster: Cluster) -> Iterator[str]:
    """No turn begins while another turn of its conversation runs in a process that is within reach."""
    for log in cluster.turns.conversations.values():
        for begun in log.begun:
            for task, runner in begun.beside:
                is_here = runner == begun.runner
                if is_here or not long_apart(cluster, runner, begun.runner, begun.at, pauses=True):
                    yield f"{_began(begun)} while {runner[0]} ran {task} of the same conversation"


def turns_keep_the_head(cluster: Cluster) -> Iterator[str]:
    """Once a turn has begun, no other begins on a replica that lacks its outcome, and so its writes."""
    for log in cluster.turns.conversations.values():
        first: dict[str, Begun] = {}
        for begun in log.begun:
            for task, earlier in first.items():
                if task in begun.unloaded and (_is_reminder(log, task) or _is_reminder(log, begun.task)):
                    continue
                if _lacks(cluster, begun, task) and not _was_split(cluster, earlier.at, begun.at):
                    yield f"{_began(begun)} without the outcome of {task}, which had begun at {earlier.at:.3f}"
            first.setdefault(begun.task, begun)


def turns_in_order(cluster: Cluster) -> Iterator[str]:
    """A turn that was submitted after another was acknowledged begins only when that one has ended."""
    acknowledged: dict[str, float] = {}
    for event in cluster.history.of("acknowledged"):
        acknowledged.setdefault(str(event.facts[1]), event.at)
    cancelled = {str(event.facts[1]) for event in cluster.history.of("cancel read")}
    for log in cluster.turns.conversations.values():
        for begun in log.begun:
            written = log.written.get(begun.task)
            if _is_reminder(log, begun.task) and any(one.unloaded for one in log.begun if one.task == begun.task):
                continue
            for task in begun.outcomes if written is not None and not written.jumps else ():
                assert written is not None
                at = acknowledged.get(task, written.at)
                is_due = at < written.at and not log.written[task].is_delayed and task not in cancelled
                if is_due and _lacks(cluster, begun, task) and not _is_excused(cluster, log, begun, task, at):
                    yield f"{_began(begun)}, before {task} had ended, which was acknowledged first, at {at:.3f}"


def consumed_turns_do_not_run(cluster: Cluster) -> Iterator[str]:
    """A turn that was returned to a run as a message does not begin after that run's outcome."""
    for log in cluster.turns.conversations.values():
        for begun in log.begun:
            for step in cluster.turns.consumed.get(begun.task, ()):
                done = begun.outcomes.get(step.task)
                if done is not None and (done.author, done.epoch) == (step.author, step.epoch):
                    yield f"{_began(begun)}, although {step.task} had taken it as its next message"


def guarded_turns_form_one_history(cluster: Cluster) -> Iterator[str]:
    """Under a guard, each run that counts began with the outcomes of all earlier ones, whatever the partitions."""
    for engine in cluster.live()[:1]:
        for log in cluster.turns.conversations.values():
            for earlier, later in combinations(_winners(engine, log), 2):
                if later.guard != "available" and _lacks(cluster, later, earlier.task):
                    yield f"{_began(later)} without the outcome of {earlier.task}: the conversation has two histories"


def lists_follow_the_turns(cluster: Cluster) -> Iterator[str]:
    """In a conversation's list, a turn's items come behind those of every turn whose result it knew."""
    for engine in cluster.live()[:1]:
        store = engine.memory.store
        for conversation, log in cluster.turns.conversations.items():
            winners = {begun.task: begun for begun in _winners(engine, log)}
            for name in [name for name, shape in store.names(scope_of(conversation)) if shape == "l"]:
                tasks = [write.task for _, state in store.scan("l", name) for write in state.values(0)[:1]]
                for first, second in pairwise(task for task in tasks if task in winners):
                    seen = winners[first].outcomes.get(second)
                    times = sorted((winners[second].at, winners[first].at))
                    if seen is not None and seen.ok and not _was_split(cluster, times[0], times[1]):
                        yield f"{first}: stands before the earlier turn {second} in the list {local_name(name)!r}"


def _began(begun: Begun) -> str:
    return f"{begun.task}: began on {begun.runner[0]} at {begun.at:.3f}"


def _is_reminder(log: ConversationLog, task: str) -> bool:
    return task in log.written and log.written[task].is_reminder


def _lacks(cluster: Cluster, begun: Begun, task: str) -> bool:
    return task in begun.outcomes and begun.outcomes[task] is None and task not in cluster.turns.retried


def _winners(engine: Engine, log: ConversationLog) -> list[Begun]:
    """The runs that wrote the successes that count, in the order of their starts."""
    last: dict[str, Begun] = {}
    for begun in log.begun:
        done = engine.ledger.task(begun.task).done
        if done is not None and done.ok and (done.author, done.epoch) == (begun.runner[0], begun.epoch):
            last[begun.task] = begun
    return sorted(last.values(), key=lambda begun: begun.at)


def _is_excused(cluster: Cluster, log: ConversationLog, begun: Begun, task: str, acknowledged_at: float) -> bool:
    """A turn that began during a partition keeps its claim, and so its place, when it is resumed later."""
    first = next(other for other in log.begun if other.task == begun.task)
    return _was_split(cluster, log.written[task].at, acknowledged_at, log.written[begun.task].at, first.at)


def _was_split(cluster: Cluster, *times: float) -> bool:
    """Whether a long partition divided the mesh around any of these times, or between them."""
    since = min(times)
    until = max(times)
    ends = [min(end, until) for spans in cluster.truth.cuts.values() for begin, end in spans if begin <= until]
    for at in sorted({*times, *(end for end in ends if end >= since)}):
        started = [event for event in cluster.history.of("started") if event.at <= at]
        runners: list[Runner] = [(str(event.facts[0]), event.pid) for event in started]
        pairs = ((one, other) for one, other in combinations(runners, 2) if one[0] != other[0])
        if any(long_apart(cluster, one, other, at, pauses=False) for one, other in pairs):
            return True
    return False


ORDER: tuple[Checker, ...] = (
    turns_one_at_a_time,
    turns_keep_the_head,
    turns_in_order,
    consumed_turns_do_not_run,
    guarded_turns_form_one_history,
    lists_follow_the_turns,
)
