"""Has the last word on whether a claimed task may start under its `rate=`, and counts the start.

A ticket is not enough. It may be old, or come from the other side of a partition, or from code without the rate.

**Invariant: a handler starts only if the recent starts of its key and the other claimed, unstarted tasks of that key
are fewer than the limit.** This is checked after a full exchange with the members, so of two rivals at least one knows
the claim of the other. The record of a start may be lost in a crash. But its claim is not, and counts in its place
until the task's next run records a start.

A task that may not start gives its claim up, and goes back to its line (`tasks/claiming/rates.py`).
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from actonce.core.world import World
from actonce.features.rates.log import StartLog
from actonce.features.steps.service import Steps
from actonce.features.waits.holds import Holds
from actonce.model.concurrency import Groups
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.rates import RATES_VERSION, RateLines, has_started, rate_key_in
from actonce.tasks.finished import Finished
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce_crdt import LOOSE_EPOCH, Claim, Done, Note, Policy, TaskState

AWAITS_RATE = "rate"
"""The type of the wait of a task that has given its claim up."""
STEP_BACK_MS = 1_000
"""The longest that such a task stays out of its line because of rivals, which may give their claims up too."""


class RateGate:
    """Admits the runs of one replica. It is used on the engine thread."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        barrier: ReplicationBarrier,
        lines: RateLines,
        log: StartLog,
        steps: Steps,
        holds: Holds,
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._barrier = barrier
        self._lines = lines
        self._log = log
        self._steps = steps
        self._holds = holds
        self._inherited: set[str] = set()
        """The tasks that we have taken over without a recorded start. Their handlers may have started all the same."""

    def lacks_key(self, run: Run, reply: Callable[[bool], None]) -> None:
        """Reply whether `admit` needs the task's rate key, because it was stored before its kind had a rate."""
        state = self._ledger.task(run.task)
        reply(not rate_key_in(state) and self._ledger.mesh_version >= RATES_VERSION and not _has_begun(run, state))

    def admit(self, run: Run, new_key: str, reply: Callable[[], None]) -> None:
        """Reply when the handler may start, or the run is revoked."""
        if new_key and not run.revoked:
            self._write_key(run.task, new_key)
        state = self._ledger.task(run.task)
        if not rate_key_in(state) or has_started(self._ledger, run.task, state):
            self._inherited.discard(run.task)
            reply()
            return

        def decide() -> None:
            if not run.revoked:
                self._decide(run)
            reply()

        self._barrier.when_all_read(run, lambda: self._barrier.when_open(run, decide), heard_after=self._world.now())

    def _decide(self, run: Run) -> None:
        rate = self._lines.kinds[run.spec.kind]
        key = rate_key_in(self._ledger.task(run.task))
        if not self._lines.room_at_ms(key, rate, holders=self._lines.rivals(key, run.task)):
            self._inherited.discard(run.task)
            self._log.add(key, rate)
            self._steps.write_note(run, Note.STARTED, "", b"")
            return
        self._count_if_inherited(run.task)
        soon_ms = int(self._world.wall() * 1000) + min(STEP_BACK_MS, rate.period_ms)
        self._holds.hold_until(run, AWAITS_RATE, self._lines.room_at_ms(key, rate, holders=0) or soon_ms)

    def _write_key(self, task: str, key: str) -> None:
        """Add the rate key to a task's terms. Of two `Policy` entries, the one with the lower stamp counts."""
        policy = self._ledger.task(task).policy or Policy(
            key=task,
            stamp=self._ledger.stamp(),
            author=self._ledger.name,
            task=task,
            required=True,
            position=0,
            interrupts=False,
            group="",
            with_parent=False,
        )
        groups = Groups(Groups.read(policy.group).concurrency, key)
        self._ledger.write(replace(policy, stamp=policy.stamp - 1, author=self._ledger.name, group=groups.text))

    def taking_over(self, task: str, claim: Claim) -> None:
        """We are about to claim a task that another process has left unfinished."""
        state = self._ledger.task(task)
        has_rate = state.task is not None and state.task.kind in self._lines.kinds
        if has_rate and rate_key_in(state) and not has_started(self._ledger, task, state):
            self._inherited.add(task)

    def task_ended(self, done: Done, finished: Finished) -> None:
        """We have written an outcome. If that is a cancellation, no run may have come to `admit`."""
        self._count_if_inherited(done.key)

    def _count_if_inherited(self, task: str) -> None:
        """Record a start in place of a claim that stops counting, if its handler may have started unrecorded."""
        if task in self._inherited:
            self._inherited.remove(task)
            state = self._ledger.task(task)
            assert state.task is not None
            self._log.add(rate_key_in(state), self._lines.kinds[state.task.kind])


def _has_begun(run: Run, state: TaskState) -> bool:
    """Whether a task without a rate key has run before, so that it goes on without one."""
    has_results = any(step.epoch != LOOSE_EPOCH for step in run.steps) or bool(run.effects)
    return run.reopened_epoch < 0 and (has_results or state.tries is not None or state.waiting is not None)
