"""Commits what leaves a run: its outcome with its memory, its children, schedules, cancellations and consumed messages.

Under the `majority` guard these entries are first *proposed*. They are *published* once a majority has the proposal on
disk, and the claim's lease holds after that. Every later holder then inherits the proposal, and publishes the same
bytes unless it knows that this was done. So a cut-off replica's copy changes nothing when it arrives late.

Any other run writes its entries at once, and so does the only voter of a mesh. See `runtime/docs/internals/history.md`.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from actonce.core.events import Event
from actonce.core.world import World
from actonce.guards.electorate import Electorate
from actonce.mesh.texts import Texts
from actonce.model.agent import TaskSpec
from actonce.model.run import Run
from actonce.model.writes import Count, Revision, Write
from actonce.storage.ledger import Ledger
from actonce.storage.proposals import Body, Staged, due_proposals, is_open
from actonce.tasks.barrier import ReplicationBarrier
from actonce_crdt import HISTORY_VERSION, Done
from actonce_crdt.entries import reencode
from actonce_crdt.history.proposals import as_published

log = logging.getLogger("actonce.handlers")

COUNTING_MAX = 16
"""Outcomes that may be proposed at once with additions to one counter. Each leaves a running total in it for good."""
EDITING_MAX = 4
"""Outcomes that may be proposed at once with edits of texts. Each needs a copy of all texts in RAM."""
TEXT_RETRY_S = 0.1
TEXT_WARNING_TRIES = 100


class Commits:
    """The proposals of the runs on one replica."""

    def __init__(
        self, *, world: World, ledger: Ledger, texts: Texts, barrier: ReplicationBarrier, electorate: Electorate
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._texts = texts
        self._barrier = barrier
        self._electorate = electorate
        self.concluded: Event[[Done, Body]] = Event()
        """We have published this outcome. What a subscriber writes goes into the same update."""
        self.stalled: Event[[Run]] = Event()
        """This run waits for the text edits of other tasks, which may need its worker slot."""
        self._in_use = Counter[str]()
        """For each name of `_limits`, the number of outcomes that are being committed."""
        self._queued: list[Callable[[], None]] = []
        """Outcomes that wait for those to be published."""

    def proposes(self, spec: TaskSpec) -> bool:
        """Whether the runs of this kind must propose what leaves them."""
        if spec.guard != "majority" or self._ledger.mesh_version < HISTORY_VERSION:
            return False
        roster = self._electorate.version
        return roster is None or len(roster.voters) > 1 or not self._electorate.counts_itself

    def commit(self, run: Run, write: Callable[[], object], then: Callable[[], None]) -> None:
        """Call `write` now, and `then` once its entries have taken effect or the run is revoked."""
        if not self.proposes(run.spec):
            write()
            then()
        elif (staged := self._ledger.stage(write, Staged())).records:
            self._propose(run, staged)
            self._publish_when_committed(run, [staged], then)
        else:
            then()

    def conclude(
        self, run: Run, write: Callable[[], object], writes: Sequence[Write], body: Body, then: Callable[[], None]
    ) -> None:
        """As `commit`, for an outcome that must be proposed. `write` makes these memory writes, and then its `Done`."""
        limits = _limits(writes)

        def begin() -> None:
            if run.revoked:
                then()
            elif limits and any(self._in_use[name] >= limit for name, limit in limits.items()):
                self._queued.append(begin)
            else:
                self._in_use.update(limits.keys())
                earlier = due_proposals(self._ledger.state, run.task)
                staged = self._ledger.stage(write, Staged(body=body))
                self._propose(run, staged)
                self._publish_when_committed(run, [*earlier, staged], end if limits else then)

        def end() -> None:
            self._in_use -= Counter(limits.keys())
            for queued in self._queued:
                self._world.call_soon(queued)
            self._queued = []
            then()

        begin()

    def inherit(self, run: Run, then: Callable[[], None]) -> None:
        """Publish what earlier runs of the task have proposed, and then call `then`."""
        if due := due_proposals(self._ledger.state, run.task):
            self._publish_when_committed(run, due, then)
        else:
            then()

    def _propose(self, run: Run, staged: Staged) -> None:
        ledger = self._ledger
        staged.split(task=run.task, epoch=run.epoch, stamp=ledger.stamp(), author=ledger.name)
        for part in staged.parts:
            ledger.write(part, reencode(part))

    def _publish_when_committed(self, run: Run, due: list[Staged], then: Callable[[], None]) -> None:
        is_outcome = due[0].outcome is not None  # it comes last, so no child is due with it
        self._barrier.when_committed(run, partial(self._publish_all, run, due, then), is_outcome=is_outcome)

    def _publish_all(self, run: Run, due: list[Staged], then: Callable[[], None], tries: int = 0) -> None:
        state = self._ledger.state
        for staged in due:
            part = staged.parts[0]
            if run.revoked or part.key not in state.unpublished.get(run.task, ()) or not is_open(state, part):
                continue
            if not self._texts.publish(staged) and not self._gives_up_text(run, tries):
                self._world.call_later(TEXT_RETRY_S, partial(self._publish_all, run, due, then, tries + 1))
                return
            self._publish(staged)
        then()

    def _gives_up_text(self, run: Run, tries: int) -> bool:
        """An inherited edit builds on edits that we lack. Wait for them, unless that is long and a person objects."""
        if not tries:
            self.stalled.emit(run)
        elif tries == TEXT_WARNING_TRIES:
            log.warning(
                "task %s has succeeded, but its edit of a text builds on edits that only an absent replica has. "
                "Start that replica, or cancel the task to publish its outcome without the edit.",
                run.task,
            )
        return tries > TEXT_WARNING_TRIES and self._ledger.task(run.task).cancel is not None

    def _publish(self, staged: Staged) -> None:
        for record, data in zip(staged.records, staged.body.entries, strict=True):
            self._ledger.write(record, data)
        done = staged.outcome
        if done is None or not done.ok or done.how:  # a success is final, and so marks all proposals
            for mark in map(as_published, staged.parts):
                self._ledger.write(mark, reencode(mark))
        if done is not None:
            self.concluded.emit(done, staged.body)


def _limits(writes: Sequence[Write]) -> dict[str, int]:
    """Name what these writes share with other outcomes, and how many may use each at once. Edits of a text queue."""
    limits = {}
    for write in writes:
        if type(write) is Count:
            limits[f"counter {write.name}"] = COUNTING_MAX
        elif type(write) is Revision:
            limits[f"text {write.name}"] = 1
            limits["texts"] = EDITING_MAX
    return limits
