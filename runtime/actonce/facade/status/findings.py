"""Counts what waits for an operator: in-doubt and skipped effects, held tasks and blocked schedules. Read-only.

An outage or a bad deploy can leave 100,000 of these, and each has to be looked at. So this is read in steps, before
the warnings, metrics or dashboard that show it.
"""

from __future__ import annotations

from dataclasses import dataclass

from actonce.engine.engine import Engine
from actonce.facade.status import counts
from actonce.facade.status.steps import Steps, slices
from actonce.features.effects.doubts import Open


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """What one read has found. A part may have changed while the next was read."""

    doubts: int
    """The unresolved effects."""
    undecided: list[str]
    """The keys of those that wait for a person, sorted."""
    skipped: int
    held: list[str]
    blockers: dict[str, list[str]]
    """Kind -> the tasks behind which its schedules stand still."""


def read(engine: Engine) -> Steps[Findings]:
    """Look at each of them. If there are none, this takes no step."""
    skipped = yield from counts.skipped(engine.ledger)
    held: list[str] = []
    for tasks in slices(engine.waits.holds.seen(), counts.CHECKS_PER_STEP):
        held += engine.waits.holds.held_among(tasks)
        yield
    blockers: dict[str, list[str]] = {}
    for names in slices(engine.scheduler.standstills.names(), counts.CHECKS_PER_STEP):
        for kind, task in engine.scheduler.standstills.blockers_of(names):
            blockers.setdefault(kind, []).append(task)
        yield
    doubts = yield from open_doubts(engine)
    undecided = [doubt.key for doubt in doubts if doubt.waits == "person"]
    return Findings(doubts=len(doubts), undecided=undecided, skipped=skipped, held=held, blockers=blockers)


def open_doubts(engine: Engine) -> Steps[list[Open]]:
    """The unresolved effects, sorted by key."""
    found: list[Open] = []
    for keys in slices(engine.ledger.state.disputes.unanswered, counts.CHECKS_PER_STEP):
        found += engine.doubts.open_among(keys)
        yield
    return found
