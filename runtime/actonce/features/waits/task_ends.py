"""The ends of tasks as a source of wake-ups, for a gather inside `ctx.first`.

A plain `ctx.gather` keeps its handler loaded. This wait is durable like that for a signal, so the handler can be
unloaded. It only finds out that the tasks have ended: the handler then gathers their results in the usual way.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from hashlib import blake2b

from actonce.features.waits.service import OpenWait, Waits, Wakeup
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.intake.inbox import Inbox
from actonce_crdt import Condition, Json, is_moved, pack_value
from actonce_crdt.stamps import COUNTER_BITS


def name_of_gather(tasks: Iterable[str]) -> str:
    """What identifies a wait for these tasks in its record, however many they are."""
    return blake2b(pack_value(sorted(set(tasks))), digest_size=12).hexdigest()


class TaskEnds:
    """Implements `WakeSource`.

    Any one condition wakes an unloaded task, but a gather needs all of its tasks. So its condition names only one that
    is unfinished, and the handler waits again if others remain. It names the last, since children tend to end in order.
    """

    def __init__(self, *, ledger: Ledger, inbox: Inbox, waits: Waits) -> None:
        self._ledger = ledger
        self._inbox = inbox
        self._waits = waits
        self._waiters: dict[str, dict[str, None]] = {}
        """For each unfinished task, those to wake at its end."""

    def ended_elsewhere(self, run: Run, task: str, ended_ms: int) -> None:
        """The run has learnt from another cell that this task has ended at this time."""
        run.ended_elsewhere[task] = ended_ms
        self._waits.poke(run.task)

    def start(self, run: Run) -> int:
        return 0

    def mark(self, run: Run, wait: OpenWait) -> int:
        """The index of the task that the condition names."""
        return self._last_unfinished(run, wait) or 0

    def offer(self, run: Run, wait: OpenWait, is_taken: Callable[[Json], bool]) -> Wakeup | None:
        run.gathered.update(dict.fromkeys(wait.tasks))  # so they are retained while the handler is unloaded
        if self._last_unfinished(run, wait) is not None:
            return None
        stamp = max((self._stamp_of_end(run, task) or 0 for task in wait.tasks), default=0)
        return Wakeup(value=[wait.name], sent_ms=stamp >> COUNTER_BITS, stamp=stamp)

    def is_ready(self, task: str, condition: Condition) -> bool:
        """If the awaited task has moved to another cell, this wakes the handler too, which then asks there."""
        if self._inbox.outcome(condition.name) is not None:
            return True
        self._watch(condition.name, waiter=task)
        return False

    def _last_unfinished(self, run: Run, wait: OpenWait) -> int | None:
        for index in reversed(range(len(wait.tasks))):
            task = wait.tasks[index]
            if self._stamp_of_end(run, task) is None:
                if self._inbox.outcome(task) is None:  # otherwise it has moved, and its stub will never change
                    self._watch(task, waiter=run.task)
                return index
        return None

    def _stamp_of_end(self, run: Run, task: str) -> int | None:
        state = self._ledger.task(task)
        if state.done is not None and not is_moved(state):
            return state.done.stamp
        # Another cell tells only the millisecond. Its last stamp comes after the signals that the task has sent in it.
        ended_ms = run.ended_elsewhere.get(task)
        return None if ended_ms is None else ((ended_ms + 1) << COUNTER_BITS) - 1

    def _watch(self, task: str, *, waiter: str) -> None:
        if task not in self._waiters:
            self._waiters[task] = {}
            self._inbox.result(task, partial(self._ended, task))
        self._waiters[task][waiter] = None

    def _ended(self, task: str, outcome: object) -> None:
        for waiter in self._waiters.pop(task):
            self._waits.poke(waiter)
