"""`on_changed="hold"`: a task whose handler has diverged sleeps until the replicas change, and then tries again.

A deploy or a rollback restarts replicas, so no replica has to know which code the others run.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from hashlib import blake2b

from actonce.core.slices import one_slice
from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.model.outages import AWAITS_OUTAGE, SILENT_MODEL
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.sleepers import DEPLOY, Sleepers, is_held
from actonce.tasks.executor import Executor
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce.tasks.turns.passing import OTHER_TURNS
from actonce_crdt import AFTER_MAX, Condition, Waiting

WHY_BYTES_MAX = 500


class Holds:
    """The tasks that wait for a deploy."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        membership: Membership,
        barrier: ReplicationBarrier,
        executor: Executor,
        sleepers: Sleepers,
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._barrier = barrier
        self._executor = executor
        self._sleepers = sleepers
        self._seen: dict[str, None] = {}
        self._seen_version = -1
        self._unchecked: deque[str] = deque()
        """The tasks that have yet to be woken for that version of the membership."""

    def hold(
        self, run: Run, why: str, then: Callable[[], None], *, source: str = DEPLOY, needs: Sequence[str] = ()
    ) -> None:
        """Give up the claim of a run that has ended, once every member has read what it knows.

        Args:
            source: what it waits for.
            needs: tasks to retain, beside those of its earlier waits.
        """

        def unload() -> None:
            if not run.revoked:
                self._executor.unload(run)
                self._write(run, why, source, needs)
            then()

        self._when_known(run, unload)

    def hold_until_retry(self, run: Run, fail: Callable[[], None], *, needs: Sequence[str]) -> None:
        """As `hold`, until the next attempt after an outage. `fail` ends the run, and records when that is due."""

        def unload() -> None:
            is_ours = not run.revoked
            fail()
            if is_ours and (tries := self._ledger.task(run.task).tries) is not None:
                self._executor.revoke(run.task)
                self._write(run, "", AWAITS_OUTAGE, needs, until_ms=tries.retry_at_ms)

        self._when_known(run, unload)

    def hold_until(self, run: Run, source: str, until_ms: int) -> None:
        """Stop a run, and give up its claim until this time. All members must have read what it knows."""
        self._executor.unload(run)
        self._write(run, "", source, (), until_ms=until_ms)

    def hold_for_reminders(self, run: Run, *, count: int, needs: Sequence[str]) -> None:
        """Unload a running turn, and replay it once no other turn can run. All members must have read what it knows.

        To the queue, this is an outage without a next attempt, so reminders pass. Its `mark` keeps the `count`.
        """
        now_ms = int(self._world.wall() * 1000)
        passable = Condition(source=AWAITS_OUTAGE, name=SILENT_MODEL, mark=count, since_ms=now_ms, until_ms=0)
        resumption = Condition(source=OTHER_TURNS, name="", mark=0, since_ms=now_ms, until_ms=0)
        self._executor.unload(run)
        self._write_conditions(run, [passable, resumption], needs)

    def _when_known(self, run: Run, then: Callable[[], None]) -> None:
        self._barrier.when_all_read(run, lambda: self._barrier.when_open(run, then))

    def _write(self, run: Run, why: str, source: str, needs: Sequence[str], *, until_ms: int = 0) -> None:
        condition = Condition(
            source=source,
            name=why.encode()[:WHY_BYTES_MAX].decode(errors="ignore"),
            mark=self._members_mark(),
            since_ms=int(self._world.wall() * 1000),
            until_ms=until_ms,
        )
        self._write_conditions(run, [condition], needs)

    def _write_conditions(self, run: Run, conditions: Sequence[Condition], needs: Sequence[str]) -> None:
        earlier = self._ledger.task(run.task).waiting
        self._ledger.write(
            Waiting(
                key=run.task,
                stamp=self._ledger.stamp(),
                author=self._ledger.name,
                task=run.task,
                required=True,
                epoch=run.epoch,
                conditions=tuple(map(tuple, conditions)),  # type: ignore[arg-type]
                unloaded=True,
                needs=tuple(dict.fromkeys([*(earlier.needs if earlier else ()), *needs]))[:AFTER_MAX],
            )
        )

    def _members_mark(self) -> int:
        members = sorted((member.name, member.incarnation) for member in self._membership.view.members)
        return int.from_bytes(blake2b(repr(members).encode(), digest_size=6).digest())

    def is_ready(self, task: str, condition: Condition) -> bool:
        """Whether a process has come or gone since the task was held. A follower cannot tell."""
        self._seen[task] = None
        return bool(self._membership.view.members) and condition.mark != self._members_mark()

    def tick(self) -> None:
        """Wake the held tasks after a change of the members."""
        if self._seen and self._seen_version != self._membership.version:
            self._seen_version = self._membership.version
            self._unchecked = deque(self._seen)
        if self._unchecked:
            for _ in one_slice(self._world.now, range(len(self._unchecked))):
                for task in self.held_among([self._unchecked.popleft()]):
                    self._sleepers.recheck(task)

    def seen(self) -> list[str]:
        """The tasks that may be held."""
        return list(self._seen)

    def held_among(self, tasks: Iterable[str]) -> list[str]:
        """Those of these tasks that are held now."""
        held = []
        for task in tasks:
            if not is_held(self._ledger.task(task)):
                self._seen.pop(task, None)
            elif task in self._sleepers.asleep:
                held.append(task)
        return held
