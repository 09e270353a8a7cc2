"""Builds the answer of `/activity`: recent throughput, the task kinds, and what waits for an operator. Read-only."""

from __future__ import annotations

from itertools import chain
from typing import TypedDict

from actonce.core.archive import AWAITS_SIGNAL
from actonce.engine.census import Category
from actonce.engine.engine import Engine
from actonce.facade.status import counts, findings, waits
from actonce.facade.status.steps import Steps, slices
from actonce.features.waits.signals import SIGNAL
from actonce.model.reclaim import RECLAIM
from actonce.tasks.throughput import INTERVAL_S


class Attention(TypedDict):
    """The numbers of tasks that wait for a signal, of open in-doubt effects, and of unresolved skipped effects."""

    signals: int
    doubts: int
    skipped: int
    held: int
    """Tasks that wait for a deploy."""


class History(TypedDict):
    """Three series with one item for each interval, oldest first."""

    interval_s: int
    until_unix_s: int
    succeeded: list[int]
    failed: list[int]
    unfinished: list[int | None]


class Activity(TypedDict):
    """The answer of `/activity`."""

    now_unix_s: float
    kinds: list[str]
    attention: Attention
    dead_letters: int
    history: History


def activity(engine: Engine) -> Steps[Activity]:
    """Read the activity. The cost grows neither with the archive nor with the number of sleeping or queued tasks."""
    found = yield from findings.read(engine)
    signals = yield from _count_signal_waits(engine)
    until_s, intervals = engine.throughput.history()
    return Activity(
        now_unix_s=round(engine.world.wall(), 3),
        kinds=kinds(engine),
        attention=Attention(
            signals=signals,
            doubts=found.doubts,
            skipped=found.skipped,
            held=len(found.held),
        ),
        dead_letters=counts.dead_letters(engine).total(),
        history=History(
            interval_s=INTERVAL_S,
            until_unix_s=until_s,
            succeeded=[interval.succeeded for interval in intervals],
            failed=[interval.failed for interval in intervals],
            unfinished=[interval.unfinished for interval in intervals],
        ),
    )


def kinds(engine: Engine) -> list[str]:
    """The task kinds that the program declares or the archive holds, sorted."""
    archived = {kind for kind, _ in engine.ledger.archive.head.rows if kind}
    return sorted(archived | (engine.agent.tasks.keys() - {RECLAIM}))


def _count_signal_waits(engine: Engine) -> Steps[int]:
    """Count the tasks that wait for a signal: in the groups of the census, on disk, and among those of no group."""
    yield from engine.census.catch_up()
    groups = engine.census.groups()
    count = sum(len(members) for group, members in groups.items() if SIGNAL in group.sources)
    count += engine.ledger.dormant.awaiting(AWAITS_SIGNAL)
    ungrouped = [engine.census.tasks_of(group) for group in groups if group.category is Category.OTHER]
    for batch in slices(chain(*ungrouped)):
        for task in batch:
            state = engine.ledger.task(task)
            if state.waiting is not None and any(wait.source == SIGNAL for wait in waits.conditions(engine, state)):
                count += 1
        yield
    return count
