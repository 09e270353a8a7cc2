"""The tasks that accepted work waits for. Admission control lets them in, or a full mesh could never drain."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable


class AwaitedTasks:
    """The ids that open tasks name in `after`, and those that handlers on this replica gather."""

    def __init__(self) -> None:
        self._by_waiter: dict[Hashable, tuple[str, ...]] = {}
        self._waiters: Counter[str] = Counter()

    def __contains__(self, task: object) -> bool:
        return task in self._waiters

    def put(self, waiter: Hashable, tasks: tuple[str, ...]) -> None:
        """Record what `waiter` waits for, in place of what it waited for before."""
        if self._by_waiter.get(waiter, ()) != tasks:
            self.drop(waiter)
            self._by_waiter[waiter] = tasks
            self._waiters.update(tasks)

    def drop(self, waiter: Hashable) -> None:
        """End the wait of `waiter`, if it has one."""
        for task in self._by_waiter.pop(waiter, ()):
            self._waiters[task] -= 1
            if not self._waiters[task]:
                del self._waiters[task]
