"""Memory counts once: counters and lists hold the writes of the winning outcomes, and of no others.

The ground truth is what each handler asked for, taken as its outcome is written. No entry about memory is consulted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from actonce.engine.engine import Engine
from actonce.model.writes import Count, Put, Wipe, Write
from actonce.sim.cluster import Cluster
from actonce_crdt import Done, is_erased

Commits = dict[Done, Sequence[Write]]


def memory_counts_once(cluster: Cluster) -> Iterator[str]:
    """Check every live replica.

    Where a handler deleted, popped or trimmed, a list may hold fewer items and a counter is not checked. Nor is a name
    that was written by an operator, by a failure, or by a task whose retention has ended or that was erased.
    """
    commits = cluster.history.commits
    for engine in cluster.live() if commits else ():
        for text in _violations(engine, commits, cluster.history.uncorrected):
            yield f"memory on {engine.me.name}: {text}"


def _violations(engine: Engine, commits: Commits, uncorrected: set[str]) -> Iterator[str]:
    totals: dict[str, int] = {}
    items: dict[str, Counter[bytes]] = {}
    shrunk = set[str]()
    unchecked = set(uncorrected)
    for done, writes in commits.items():
        state = engine.ledger.task(done.key)
        if state.done is None or state.task is None or (state.task.stamp > done.stamp and state.done != done):
            unchecked.update(write.name for write in writes)
        if is_erased(state) or engine.ledger.eraser.dirty:
            unchecked.update(write.name for write in writes)
        counts = state.done == done
        for write in writes:
            if isinstance(write, Count):
                totals[write.name] = totals.get(write.name, 0) + counts * (write.plus - write.minus)
            elif isinstance(write, Wipe) or (isinstance(write, Put) and write.shape == "l" and not write.value):
                shrunk.add(write.name)
            elif isinstance(write, Put) and write.shape == "l":
                items.setdefault(write.name, Counter())[write.value] += counts
    store = engine.memory.store
    for name in sorted(totals.keys() - unchecked - shrunk):
        value = store.tally(name, partial=True).value
        if value != totals[name]:
            yield f"the counter {name!r} is {value}, and the winning outcomes added {totals[name]}"
    for name in sorted(items.keys() - unchecked):
        found = Counter(entry.value for _, state in store.scan("l", name) for entry in state.values(0)[:1])
        if extra := (found - items[name]).total():
            yield f"the list {name!r} has {extra} items that no winning outcome appended"
        if name not in shrunk and (missing := (items[name] - found).total()):
            yield f"the list {name!r} lacks {missing} items that winning outcomes appended"
