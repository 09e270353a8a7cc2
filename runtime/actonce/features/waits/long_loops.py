"""Tells the author of a sleeping loop that it needs an end, because each wake-up replays all its rounds."""

from __future__ import annotations

import logging
from functools import partial

from actonce.core.logs import LogScope
from actonce.core.world import World
from actonce.features.steps.service import Steps
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce_crdt import Note, read_note

RECORDS_MAX = 1_000
ADVICE = (
    f"each wake-up replays its more than {RECORDS_MAX:,} records of steps and waits. If it is a loop, "
    'see "Work without an end" in guide/waits.md of the manual'
)

log = logging.getLogger("actonce.handlers")


def warn_of_long_history(run: Run, *, world: World, ledger: Ledger, steps: Steps) -> None:
    """Call it when a handler is unloaded. A note keeps later runs, on any replica, from warning again."""
    entries = ledger.state.steps_of(run.task)
    if len(entries) <= RECORDS_MAX:
        return
    notes = [read_note(step)[:2] for step in entries]
    if sum(note is None for note, _ in notes) > RECORDS_MAX and (Note.DIFFERENCE, ADVICE) not in notes:
        steps.report(run, ADVICE)
        extra = LogScope(replica=ledger.name, task=run.task, attempt=run.attempt).as_extra()
        world.runner.post(partial(log.warning, "task %s: %s", run.task, ADVICE, extra=extra))
