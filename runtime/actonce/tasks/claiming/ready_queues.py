"""Holds the tasks that are ours and ready, until `Claims.pump` takes them.

Each pool of worker slots has a queue of its own, so that a backlog in one never holds up another.

A kind is *barred* while an unavailable guard, a control command or throttling keeps its tasks from being claimed.
Suppose that an operator pauses the kind "mail" with 10,000 tasks in the queue. Each of them that comes to the front
moves to a queue for barred mail, so that no later pump has to pass it again. When the bar is lifted, they are claimed
from there. They do not move back: throttling may come and go every few tasks, and each task would then cost as much as
the queue is long.

**Invariant: a task keeps its place when it is barred.** The pump takes the first task of all open queues of a pool, so
tasks start by priority and age whichever queue holds them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from actonce.core.world import World, nothing
from actonce.tasks.poison.trials import Trials
from actonce.tasks.readiness import Place, Readiness
from actonce.tasks.worker_slots import Pool


class ReadyQueues:
    """The ready tasks of one replica."""

    def __init__(
        self,
        *,
        world: World,
        pools: Sequence[Pool],
        trials: Trials,
        may_take: Callable[[str], bool],
        rescan: Callable[[list[str]], None],
    ) -> None:
        """
        Args:
            may_take: whether tasks of this kind may be claimed now, provided that a worker slot is free.
            rescan: called with tasks whose wait may be over.
        """
        self._world = world
        self._trials = trials
        self._may_take = may_take
        self.by_pool = {pool: Readiness(world, rescan) for pool in pools}
        self.barred: dict[str, Readiness] = {}
        """Kind -> its ready tasks that came to the front of their pool's queue while it was barred."""

    def __contains__(self, task: str) -> bool:
        return any(task in queue for queue in (*self.by_pool.values(), *self.barred.values()))

    def open_to(self, pool: Pool) -> list[Readiness]:
        """The queues whose tasks may take a worker slot of this pool: its own, and those whose bar is lifted."""
        lifted = [queue for kind, queue in self.barred.items() if kind in pool.kinds and self._may_take(kind)]
        return [self.by_pool[pool], *lifted]

    def bar(self, kind: str, place: Place) -> None:
        """Keep a task that was popped from its queue, until its kind may be claimed again."""
        if kind not in self.barred:
            self.barred[kind] = Readiness(self._world, nothing)
        self.barred[kind].restore(place)

    def drop_empty_bars(self) -> None:
        """Forget the kinds that have no barred task left, so that a pump has nothing to check for them."""
        self.barred = {kind: queue for kind, queue in self.barred.items() if queue}

    def discard(self, task: str) -> None:
        """Take a task out of every queue, and out of the suspects that wait to start apart from each other."""
        self._trials.waiting.pop(task, None)
        for queue in (*self.by_pool.values(), *self.barred.values()):
            queue.discard(task)
