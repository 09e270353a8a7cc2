"""Invariant checkers for a recorded history. Each yields its violations as sentences.

A checker uses the ground truth (which processes were really paused, partitioned or dead), never a replica's belief. To
add one, write a function of a `Cluster` and put it in SAFETY (checked after the run) or LIVENESS (after healing).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator

from actonce.sim.archive_checkers import state_violations, whole_state
from actonce.sim.cluster import Cluster
from actonce.sim.feed import Posted
from actonce.sim.history import Event, Runner
from actonce_crdt import TaskState

Checker = Callable[[Cluster], Iterator[str]]

_NEVER = float("inf")
UNDONE = "without an outcome"
MISSING = "missing"
"""Counts what `never_posted` finds."""
AFTERMATH_GRACES = 2.5
"""How long after a long partition a replica that was declared dead may still be unaware of it, in multiples of
suspicion + grace.
"""


def aftermath_s(cluster: Cluster) -> float:
    """The same in seconds."""
    return AFTERMATH_GRACES * (cluster.settings.suspicion_s + cluster.settings.grace_s)


def long_apart(cluster: Cluster, one: Runner, other: Runner, at: float, *, pauses: bool) -> bool:
    """Whether the two were out of contact, shortly before `at`, for so long that one may have declared the other dead.

    Held frames, slow links and lost packets add to the silence that a partition causes, so the limit is below the
    grace. A process that started since counts on the side of those that it may have synced with.
    """
    settings = cluster.settings
    limit_s = (settings.suspicion_s + settings.grace_s) * 0.85 - cluster.slack_s
    after_s = aftermath_s(cluster)

    def apart(first: Runner, second: Runner) -> bool:
        return cluster.truth.longest(first, second, at - after_s, at, pauses=pauses) >= limit_s

    dead = {event.pid for event in cluster.history.of("killed") if event.at <= at}
    started = [event for event in cluster.history.of("started") if event.at <= at and event.pid not in dead]
    new = {event.pid for event in started if event.at > at - after_s}
    old = [(str(event.facts[0]), event.pid) for event in started if event.pid not in new]
    sides = [old if side[1] in new else [side] for side in (one, other)]
    if not any(first != second and apart(first, second) for first in (one, *sides[0]) for second in (other, *sides[1])):
        return False
    return not bridged(cluster, one, other, at)


def bridged(cluster: Cluster, one: Runner, other: Runner, at: float) -> bool:
    """Whether a third process was in touch with both all the while: its view holds both, so neither may replace the
    other (the closure of the ownership rules), however long they do not hear each other.
    """
    since = at - 2 * aftermath_s(cluster)
    if 2 * cluster.slack_s >= cluster.settings.suspicion_s:
        return False
    dead = {event.pid for event in cluster.history.of("killed") if event.at <= at}
    thirds = [
        (str(event.facts[0]), event.pid)
        for event in cluster.history.of("started")
        if event.at <= since and event.pid not in dead and event.facts[0] not in (one[0], other[0])
    ]
    return any(
        all(cluster.truth.longest(third, side, since, at, pauses=True) == 0.0 for side in (one, other))
        for third in thirds
    )


def runs(cluster: Cluster) -> dict[str, list[tuple[Event, float]]]:
    """By task: each begin of a handler, with the time when it ended, was revoked, or its process was killed."""
    ends: dict[tuple[int, str, int, int], float] = {}
    killed: dict[int, float] = {event.pid: event.at for event in cluster.history.of("killed")}
    counts: dict[tuple[int, str, int], int] = defaultdict(int)
    for event in cluster.history.of("end"):
        _, task, epoch, _ = event.facts
        counts[event.pid, str(task), int(epoch)] += 1
        ends[event.pid, str(task), int(epoch), counts[event.pid, str(task), int(epoch)]] = event.at
    begun: dict[tuple[int, str, int], int] = defaultdict(int)
    found: dict[str, list[tuple[Event, float]]] = defaultdict(list)
    for event in cluster.history.of("begin"):
        _, task, epoch, _ = event.facts
        begun[event.pid, str(task), int(epoch)] += 1
        key = (event.pid, str(task), int(epoch), begun[event.pid, str(task), int(epoch)])
        found[str(task)].append((event, ends.get(key, killed.get(event.pid, float("inf")))))
    return found


def one_executor_per_epoch(cluster: Cluster) -> Iterator[str]:
    """A (task, epoch) belongs to one process on each side of a long partition.

    But for a claimant that was killed before anybody heard of its claim: it had published nothing (an intent is heard
    by all before its effect leaves), and the number may be used again.
    """
    killed = {event.pid: event.at for event in cluster.history.of("killed")}
    posted = {(event.pid, event.facts[2], event.facts[1]) for event in cluster.history.of("publish")}
    tasks = effect_tasks(cluster)
    acted = {(pid, epoch, tasks.get(str(key))) for pid, epoch, key in posted}
    for task, begins in runs(cluster).items():
        owners: dict[int, dict[int, Event]] = defaultdict(dict)
        for event, _ in begins:
            epoch = int(event.facts[2])
            for pid, first in owners[epoch].items():
                unheard = killed.get(pid, _NEVER) <= event.at and (pid, epoch, task) not in acted
                if pid != event.pid and not unheard and not _cut_long(cluster, first, event):
                    yield f"{task}: epoch {epoch} ran on {first.facts[0]} and on {event.facts[0]}"
            owners[epoch].setdefault(event.pid, event)


def no_overlap(cluster: Cluster) -> Iterator[str]:
    """No handler begins while another live process is running the task, unless that one was long out of reach."""
    for task, begins in runs(cluster).items():
        for index, (event, _) in enumerate(begins):
            for earlier, end in begins[:index]:
                if earlier.pid != event.pid and end > event.at and not _long(cluster, earlier, event, event.at):
                    yield (
                        f"{task}: began on {event.facts[0]} at {event.at:.3f} (epoch {event.facts[2]}) while "
                        f"{earlier.facts[0]} ran it since {earlier.at:.3f} (epoch {earlier.facts[2]})"
                    )


def gate_held(cluster: Cluster) -> Iterator[str]:
    """Nothing passes the gate under a claim that another process, with a higher epoch, has already begun to replace.

    A pause is no excuse here: that is what the gate is for. A partition longer than the grace is.
    """
    tasks = effect_tasks(cluster)
    begins = runs(cluster)
    for event in cluster.history.of("publish"):
        name = str(event.facts[0])
        key = str(event.facts[1])
        epoch = int(event.facts[2])
        for begin, _ in begins.get(tasks.get(key, ""), []):
            later = begin.pid != event.pid and begin.at < event.at and int(begin.facts[2]) > epoch
            if later and not _cut_long_names(cluster, (name, event.pid), begin, event.at):
                yield f"{key}: left {name} at {event.at:.3f} in epoch {epoch}, after {begin.facts[0]} had taken it over"


def may_repeat(cluster: Cluster, key: str) -> bool:
    """Whether a post was in doubt, and its policy is "repeat"."""
    for engine in cluster.live():
        effect = engine.ledger.tasks.effect(key)
        if effect is not None and effect.intent is not None and effect.doubt is not None:
            task = engine.ledger.task(effect.intent.task).task
            spec = None if task is None else engine.agent.tasks.get(task.kind)
            return spec is not None and spec.on_doubt_of(engine.agent.sinks.get(effect.intent.sink)) == "repeat"
    return False


def posted_once(cluster: Cluster) -> Iterator[str]:
    """One request a key at the feed, which can be asked; one for each side of a partition longer than the grace."""
    by_key: dict[str, list[Posted]] = defaultdict(list)
    for post in cluster.feed.posts:
        by_key[post.key].append(post)
    for key, posts in by_key.items():
        if len(posts) > 1 and may_repeat(cluster, key):
            continue
        for index, post in enumerate(posts):
            for earlier in posts[:index]:
                one = (earlier.replica, earlier.pid)
                other = (post.replica, post.pid)
                if one == other or not long_apart(cluster, one, other, post.at, pauses=False):
                    yield f"{key}: posted by {earlier.replica} at {earlier.at:.3f} and {post.replica} at {post.at:.3f}"


def published_in_contact(cluster: Cluster) -> Iterator[str]:
    """Nothing passes the gate under a promise older than the contact window.

    Checked only where the ground truth is unambiguous: one partition, longer than the window and too short for a
    takeover, after a quiet time without pauses, between two processes that were up throughout. (A replica that has lost
    its other peers too continues its own tasks once the last peer has left its view: no replica may take them over
    before the grace ends.)
    """
    settings = cluster.settings
    slack_s = cluster.slack_s
    window_s = settings.contact_window_s * (1 + settings.clock_rate_error_max)
    limit_s = (settings.suspicion_s + settings.grace_s) * 0.85 - slack_s
    started = {event.pid: (str(event.facts[0]), event.at) for event in cluster.history.of("started")}
    killed = {event.pid: event.at for event in cluster.history.of("killed")}
    for event in cluster.history.of("publish"):
        me = (str(event.facts[0]), event.pid)
        at = event.at
        for pid, (name, start) in started.items():
            spans = cluster.truth.cuts.get(frozenset((me[0], name)), [])
            since = next((span[0] for span in spans if span[0] <= at < span[1]), at)
            quiet_from = since - 2 * aftermath_s(cluster)
            if not window_s < at - since < limit_s or max(start, started[me[1]][1]) > quiet_from:
                continue
            if any(_reaches(cluster, third, (me[0], name), at - window_s, at) for third, _ in started.values()):
                continue  # a relayed round trip is contact
            calm = all(begin >= since or over <= quiet_from for begin, over in spans)
            pauses = [span for spans in cluster.truth.pauses.values() for span in spans if span[0] <= at]
            if calm and all(over <= quiet_from for _, over in pauses) and killed.get(pid, at + 1) > at:
                yield f"{event.facts[1]}: left {me[0]} at {at:.3f}, out of contact with {name} since {since:.3f}"


def _reaches(cluster: Cluster, third: str, pair: tuple[str, str], since: float, at: float) -> bool:
    """Whether `third` could pass messages on between the two at some moment of that time."""
    if third in pair:
        return False
    spans = sorted(tuple(span) for one in pair for span in cluster.truth.cuts.get(frozenset((third, one)), []))
    for begin, over in spans:
        if begin <= since < over:
            since = over
    return since < at


def fold_from_scratch(cluster: Cluster) -> Iterator[str]:
    """The state that is kept incrementally equals the fold of the entries in the document and the archive."""
    for engine in cluster.live():
        yield from state_violations(engine)


def nothing_failed(cluster: Cluster) -> Iterator[str]:
    """No replica stopped on an error of its own, and no rule that is checked on the fly was broken."""
    yield from cluster.failures


def acknowledged_done(cluster: Cluster) -> Iterator[str]:
    """Every acknowledged task has an outcome on every replica."""
    begun = runs(cluster)
    for engine in cluster.live():
        for task in dict.fromkeys(cluster.acknowledged):
            state = engine.ledger.task(task)
            if state.task is None and task in cluster.history.outcomes and engine.ledger.state.floors:
                continue  # over, and forgotten
            if state.task is None:
                yield f"{task}: acknowledged, and lost on {engine.me.name}"
            elif state.done is None:
                why = _still_open(state, begun.get(task, []))
                yield f"{task}: acknowledged, and {UNDONE} on {engine.me.name}{why}"


def _still_open(state: TaskState, begins: list[tuple[Event, float]]) -> str:
    """What the handler has to do with it."""
    running = [event for event, end in begins if end == _NEVER]
    if running:
        return f": its handler runs on {running[-1].facts[0]} since {running[-1].at:.3f}"
    return f": attempt {state.tries.attempt} failed: {state.tries.error}" if state.tries is not None else ""


def everything_posted(cluster: Cluster) -> Iterator[str]:
    """Every effect with a receipt reached the feed, and none was skipped although its sink has a lookup."""
    keys = _performed(cluster)
    for engine in cluster.live()[:1]:
        for key, effect in whole_state(engine).effects.items():
            if effect.receipt is not None and key not in keys:
                yield f"{key}: has a receipt, and the feed never saw it"
            sink = engine.agent.sinks.get(effect.intent.sink) if effect.intent is not None else None
            if effect.doubt is not None and effect.doubt.settled == "skipped" and sink is not None and sink.can_lookup:
                yield f"{key}: was given up as a doubt, and its sink can be asked"


def never_posted(cluster: Cluster) -> list[str]:
    """Effects that were about to be made, and that the feed never saw. By rule, where their sink cannot be asked."""
    keys = _performed(cluster)
    return [key for engine in cluster.live()[:1] for key in whole_state(engine).effects if key not in keys]


def _performed(cluster: Cluster) -> set[str]:
    """The keys of the effects that reached the feed, or whose function was called."""
    return {*cluster.feed.keys(), *(str(event.facts[3]) for event in cluster.history.of("effect called"))}


def converged(cluster: Cluster) -> Iterator[str]:
    """Equal digests of entries and of texts, and equal decoded state vectors, on all replicas."""
    if not cluster.converged():
        digests = {
            one.me.name: f"{one.ledger.digest.hex()[:8]} {one.memory.texts.document.digest.hex()[:8]}"
            for one in cluster.live()
        }
        yield f"not converged: {digests}"


def blobs_replicated(cluster: Cluster) -> Iterator[str]:
    """Every live replica has the blobs that it refers to."""
    for name, digest in cluster.lacking_blobs():
        yield f"{name} never fetched blob {digest.hex()[:12]}"


def longest_wait(cluster: Cluster) -> float:
    """The longest time from the acknowledgement of a task to the first end of its handler that counted."""
    asked: dict[str, float] = {}
    for event in cluster.history.of("acknowledged"):
        asked.setdefault(str(event.facts[1]), event.at)
    ended: dict[str, float] = {}
    for event in cluster.history.of("end"):
        if not event.facts[3]:
            ended.setdefault(str(event.facts[1]), event.at)
    return max((ended[task] - at for task, at in asked.items() if task in ended), default=0.0)


def no_long_wait(cluster: Cluster, limit_s: float) -> Iterator[str]:
    """Within the limit after its acknowledgement, a task's outcome has left the replica that wrote it.

    A handler's end would prove nothing: on a hung disk its outcome reaches nobody.
    """
    asked: dict[str, float] = {}
    for event in cluster.history.of("acknowledged"):
        asked.setdefault(str(event.facts[1]), event.at)
    for task, at in asked.items():
        wait_s = cluster.history.shared.get(task, cluster.loop.time()) - at
        if wait_s > limit_s:
            yield f"{task}: waited {wait_s:.1f} s for its outcome since {at:.3f}, and the limit is {limit_s:g} s"


def effect_tasks(cluster: Cluster) -> dict[str, str]:
    """Effect key -> task, from the intents."""
    found: dict[str, str] = {}
    for engine in cluster.live():
        for key, effect in whole_state(engine).effects.items():
            if effect.intent is not None:
                found[key] = effect.intent.task
    return found


def _long(cluster: Cluster, one: Event, other: Event, at: float) -> bool:
    return long_apart(cluster, (str(one.facts[0]), one.pid), (str(other.facts[0]), other.pid), at, pauses=True)


def _cut_long(cluster: Cluster, one: Event, other: Event) -> bool:
    runner = (str(one.facts[0]), one.pid)
    return _cut_long_names(cluster, runner, other, max(one.at, other.at))


def _cut_long_names(cluster: Cluster, runner: Runner, other: Event, at: float) -> bool:
    return long_apart(cluster, runner, (str(other.facts[0]), other.pid), at, pauses=False)


SAFETY: tuple[Checker, ...] = (
    nothing_failed,
    one_executor_per_epoch,
    no_overlap,
    gate_held,
    posted_once,
    published_in_contact,
    fold_from_scratch,
)
LIVENESS: tuple[Checker, ...] = (acknowledged_done, everything_posted, blobs_replicated, converged)
