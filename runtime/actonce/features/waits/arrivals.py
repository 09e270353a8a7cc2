"""Wakes a task that is unloaded in `ctx.first` for any new signal or call, whatever its name.

Its stored conditions are those of the code that unloaded it. A deploy may since have added a wait, and a caller of that
would otherwise wait until one of the earlier ones ends. If the handler has no use for the arrival, it just waits again.
"""

from __future__ import annotations

from collections.abc import Callable

from actonce.features.waits.mailbox import mailbox_of
from actonce.features.waits.service import OpenWait, Wakeup
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce_crdt import Condition, Json


class Arrivals:
    """Implements `WakeSource`, but never ends a wait."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger

    def start(self, run: Run) -> int:
        return 0

    def mark(self, run: Run, wait: OpenWait) -> int:
        return self._count(run.task)

    def offer(self, run: Run, wait: OpenWait, is_taken: Callable[[Json], bool]) -> Wakeup | None:
        return None

    def is_ready(self, task: str, condition: Condition) -> bool:
        return self._count(task) > condition.mark

    def _count(self, task: str) -> int:
        return mailbox_of(self._ledger.view_of(task), task).received
