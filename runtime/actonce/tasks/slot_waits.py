"""Lets a running handler give up its worker slot while it waits.

Suppose that all slots hold parents which gather their children. Unless the parents release their slots, no child can
start, and nothing ever ends. There are two kinds of wait, which differ in how the run gets its slot back:

- A *parked* run waits for other tasks, a signal or an operator. Afterwards it queues for a free slot.
- A run in a *long wait* waits for a quota or a sink. Afterwards it goes on at once, even if its pool is full.

The parallel branches of one handler may wait at the same time, so both kinds are counted for each run. A run holds a
slot exactly while it is running and in neither kind of wait. All of this runs on the engine thread.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from actonce.core.world import World
from actonce.model.run import Run
from actonce.tasks.poison.deaths import WAITED_LONG_S, Poison
from actonce.tasks.poison.trials import Trials
from actonce.tasks.worker_slots import Pool, WorkerSlots


class SlotWaits:
    """The waits of one replica's runs, and the worker slots that follow from them."""

    def __init__(
        self,
        *,
        world: World,
        slots: WorkerSlots,
        poison: Poison,
        trials: Trials,
        running: Mapping[str, Run],
        free_in: Callable[[Pool], int],
        on_freed: Callable[[], None],
    ) -> None:
        self._world = world
        self._slots = slots
        self._poison = poison
        self._trials = trials
        self._running = running
        self._free_in = free_in
        self._on_freed = on_freed
        self.parked: dict[Run, int] = {}
        """The number of waits of each parked run.

        Only the last wait to end takes a slot again; otherwise the tasks that the other waits need might never get one.
        """
        self.long_waits: dict[Run, int] = {}
        """The number of waiting calls of each run that is in a long wait."""
        self.throttled: set[str] = set()
        """Kinds with so many runs in a long wait that no more start here, since they would only wait too."""

    def update_slot(self, run: Run) -> None:
        """Take or release the run's slot, after it started or ended, or began or ended a wait."""
        holders = self._slots.pool_of(run.spec.kind).runs
        is_waiting = run in self.parked or run in self.long_waits
        if self._running.get(run.task) is run and not is_waiting:
            holders.add(run)
            self._trials.slot_taken(run)
        else:
            holders.discard(run)
            self._trials.slot_released(run)

    def forget(self, run: Run) -> None:
        """End all waits of a run that is no longer running. A thread that outlives its attempt may still be in one."""
        self.parked.pop(run, None)
        if self.long_waits.pop(run, 0):
            self._update_throttle(run.spec.kind)
        self.update_slot(run)

    def idle_waits(self, run: Run) -> int:
        """The number of waits for which the run is parked; 0 if it also has a step, a post or a quota call going."""
        if run.revoked or run.is_working or run in self.long_waits:
            return 0
        return self.parked.get(run, 0)

    # Parking

    def park(self, run: Run) -> None:
        """Release the run's worker slot while its handler waits for other tasks."""
        if self._running.get(run.task) is run:
            self._poison.waiting(run.task)  # if our process dies meanwhile, that is no fault of the task
            self.parked[run] = self.parked.get(run, 0) + 1
            self.update_slot(run)
            self._on_freed()

    def unpark(self, run: Run, reply: Callable[[], None]) -> None:
        """End one wait of the run. Reply once it has a worker slot again, or at once if it has other waits."""
        if self.parked.get(run, 0) > 1:
            self.parked[run] -= 1
            reply()
            return
        self._slots.pool_of(run.spec.kind).unparking.append((run, reply))
        self.serve_unparking()

    def serve_unparking(self) -> None:
        """Give free slots to the runs whose waits have ended, in the order in which they have asked."""
        for pool in self._slots.pools:
            while pool.unparking:
                run, reply = pool.unparking[0]
                # It needs no slot if it has ended meanwhile (no wait), or has begun another wait (several).
                waits = self.parked.get(run, 0)
                if waits == 1 and not self._free_in(pool):
                    break
                pool.unparking.popleft()
                self.parked.pop(run, None)
                if waits > 1:
                    self.parked[run] = waits - 1
                self.update_slot(run)
                reply()

    # Long waits

    def begin_long_wait(self, run: Run) -> None:
        """Release the run's worker slot during a long wait for a quota or a sink."""
        if self._running.get(run.task) is run:
            self.long_waits[run] = self.long_waits.get(run, 0) + 1
            self.update_slot(run)
            self._world.call_later(WAITED_LONG_S, lambda: self._waited_long(run))
            self._update_throttle(run.spec.kind)
            self._on_freed()

    def _waited_long(self, run: Run) -> None:
        if run in self.long_waits and not run.revoked:
            self._poison.waiting(run.task)

    def end_long_wait(self, run: Run) -> None:
        """End one long wait. The run does not queue for a worker slot, or its permits would sit idle meanwhile."""
        waits = self.long_waits.pop(run, 0)
        if waits > 1:
            self.long_waits[run] = waits - 1
        elif waits == 1:
            self._update_throttle(run.spec.kind)
        self.update_slot(run)

    def _update_throttle(self, kind: str) -> None:
        """Throttle a kind once as many of its runs are in a long wait as there are slots, and until half have resumed.

        The hysteresis matters because lifting the throttle rescans all ready tasks of the kind.
        """
        waiting_runs = sum(run.spec.kind == kind for run in self.long_waits)
        slots = self._slots.fixed.size
        if waiting_runs >= slots:
            self.throttled.add(kind)
        elif 2 * waiting_runs <= slots:
            self.throttled.discard(kind)
