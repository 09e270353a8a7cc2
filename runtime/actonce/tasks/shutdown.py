"""Hands a replica's unfinished tasks to the others during a graceful shutdown.

A replica that is leaving lets its busy handlers finish, which may take long. Meanwhile it still holds the claims of
tasks that it will not attempt again, such as one that waits for a retry. This module releases those claims early, so
that the tasks do not wait for the replica's exit. It also stops the remaining handlers once they all merely wait.

A claim is released only after the task's handler has ended here. All of this runs on the engine thread.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.guards.guard import Guards
from actonce.model.reclaim import RECLAIM
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.slot_waits import SlotWaits

WAITS_S = 5.0
"""How long all runs may be merely waiting before they are handed over. Docker allows 10 s to exit."""


class Shutdown:
    """The part of the executor that winds it down."""

    def __init__(
        self,
        *,
        world: World,
        settings: Settings,
        ledger: Ledger,
        guards: Guards,
        waits: SlotWaits,
        running: Mapping[str, Run],
        is_here: Callable[[str], bool],
        revoke_all: Callable[[], object],
    ) -> None:
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self._guards = guards
        self._waits = waits
        self._running = running
        self._is_here = is_here
        self._revoke_all = revoke_all
        self.has_begun = False
        """From now on, other replicas make all further attempts."""
        self.left: dict[str, Run] = {}
        """By task, the runs that other replicas are to continue, and whose claims we have not released yet."""
        self._waits_until = 0.0
        """On our clock: when we stop the runs, if they all keep waiting until then."""

    def begin(self) -> None:
        """The replica has begun to leave."""
        self.has_begun = True
        self._waits_until = self._world.now() + WAITS_S

    def release_claims(self) -> list[str]:
        """Release the claims that keep other replicas from starting a due task. Call it repeatedly.

        Returns the unguarded tasks among them, each once. They have no vote or lock to give back, so `Claims`
        delegates them to another replica.
        """
        if self.has_begun:
            self._stop_if_all_wait()
        if not self.left:
            return []
        unguarded = []
        now_ms = self._world.wall() * 1000
        for run in list(self.left.values()):
            state = self._ledger.task(run.task)
            guard = self._guards.of(run.spec.kind)
            is_backing_off = state.tries is not None and state.tries.retry_at_ms > now_ms
            if self._is_here(run.task) or is_backing_off:
                continue
            del self.left[run.task]
            if state.done is None and guard.holds(run.task, state, run.epoch):
                guard.ended(run.task, run.epoch)
                if run.spec.guard == "available":
                    unguarded.append(run.task)
        return unguarded

    def _stop_if_all_wait(self) -> None:
        """Revoke all runs once none has worked for `WAITS_S`. A run that works may be what the others wait for."""
        now = self._world.now()
        if not all(self._only_waits(run, now) for run in self._running.values()):
            self._waits_until = now + WAITS_S
        elif now >= self._waits_until:
            self.left.update(self._running)
            self._revoke_all()

    def _only_waits(self, run: Run, now: float) -> bool:
        """Whether the run waits for tasks, a signal or an operator, or for a sink's backoff that would outlast us."""
        backoff_outlasts_us = run.backoff_until > now + self._settings.drain_s
        if backoff_outlasts_us and len(run.doing) == 1:
            return True
        # A run that reclaims permits is parked from its start, although it works.
        return run in self._waits.parked and not run.is_working and run.spec.kind != RECLAIM
