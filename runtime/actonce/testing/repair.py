"""The fault "repair": a task fails for good, and an operator retries it before anything else can react.

A trial tests the retried run, and judges it by a scenario that expects no failure. A right program may answer a failure
with an apology, an undo or the next turn, which that scenario would reject. So the task fails from outside its handler,
and no `except` clause, failure hook, notice, parent or later task learns of it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from actonce.core.events import Event
from actonce.core.world import nothing
from actonce.engine.engine import Engine
from actonce.facade.commands import Commands
from actonce.model.failures import has_missed_deadline
from actonce.storage.ledger import Ledger
from actonce.tasks.cancellations import attached_to
from actonce_crdt import Done, pack_value

BUG = "the trial has made this task fail"


class RepairStopped(BaseException):
    """Ends a trial whose retried task has stopped with a question that only a person can answer.

    It is no `Exception`, so that it passes through the scenario.
    """


class RepairPoints:
    """The points of a run at which a repair is tried: after each operation, unless a retry is meant to change the run.

    A scenario would reject those changes, although the program is right.
    """

    def __init__(self) -> None:
        self._tasks: dict[str, str] = {}
        """The task of each point."""
        self._attached: set[str] = set()
        """The children that end with their parents."""

    def reach(self, ledger: Ledger, point: str, task: str) -> None:
        """Consider a point that a task has just come to."""
        if not point.startswith("after"):
            return
        if point.startswith(("after wait_for", "after next_message")):
            return  # a retry begins a failed wait anew, if nothing has followed it
        state = ledger.task(task)
        if state.done is not None:
            return  # as at the spawn of its failure hook
        if state.turn is not None and any(turn != task for turn in ledger.tasks.turns_of(state.turn.conversation)):
            return  # a retried turn goes behind the queued ones
        if attached_to(state):
            self._attached.add(task)
        self._tasks[point] = task

    def chosen(self, outcomes: Mapping[str, Done]) -> list[str]:
        """Return the points, given how the run's tasks have ended. A retried child no longer ends with its parent."""
        stopped = {task for task in self._attached if task in outcomes and outcomes[task].how}
        stopped |= {task for task, done in outcomes.items() if has_missed_deadline(done)}  # a retry would postpone it
        return [point for point, task in self._tasks.items() if task not in stopped]


def fail_and_retry(engine: Engine, task: str) -> None:
    """Put an open task into the dead letters, and give it a plain retry. That revokes its present run."""
    ledger = engine.ledger
    if (run := engine.executor.running.get(task)) is not None:  # as at the end of any failed attempt
        engine.steps.write_held_notes(run)
        engine.steps.release_tentative(run)
    with _announced_together(ledger):
        ledger.write(Done(task, ledger.stamp(), ledger.name, ledger.task(task).epoch, False, pack_value(BUG)))
        Commands(engine).retry(task, nothing)


@contextmanager
def _announced_together(ledger: Ledger) -> Iterator[None]:
    """Let the engine's parts see only the end state of these writes, as the peers do, who get them in one update."""
    keys: list[str] = []
    changed = ledger.changed
    ledger.changed = Event()
    ledger.changed.subscribe(keys.extend)
    try:
        yield
    finally:
        ledger.changed = changed
    changed.emit(list(dict.fromkeys(keys)))
