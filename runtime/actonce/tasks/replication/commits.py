"""Writes the entries by which a run affects anything outside its task, so that a superseded run cannot affect anything.

Those entries are its outcome with its memory writes, its children, schedules, cancellations and consumed messages.
Suppose that replica a is cut off and finishes a task, while b takes the task over and finishes it differently. When the
partition heals, the entries of a still arrive.

So under the `majority` guard, such entries are written in three steps:

1. They are *staged*: `Ledger.stage` collects them instead of writing them.
2. They are *proposed*: their bytes are written inside `Proposal` entries, where they have no effect.
3. They are *published*, which means written as ordinary entries. That happens once the proposal is *committed*: a
   majority has it on disk, and the claim's lease holds after that.

Invariant: every later holder of the task inherits a committed proposal, and publishes the same bytes unless it knows
that this was done. So a cut-off replica's copy changes nothing when it arrives late.

Any other run writes its entries at once, and so does the only voter of a mesh. See `runtime/docs/internals/history.md`.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from actonce.core import invariants
from actonce.core.events import Event
from actonce.core.invariants import Invariant
from actonce.core.world import World
from actonce.guards.electorate import Electorate
from actonce.mesh.texts import Texts
from actonce.model.agent import TaskSpec
from actonce.model.run import Run
from actonce.model.writes import Count, Revision, Write
from actonce.storage.ledger import Ledger
from actonce.storage.proposals import Body, Staged, due_proposals, is_open
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce_crdt import Done, MemoryWrite, Tally, Written
from actonce_crdt.entries import reencode
from actonce_crdt.history.proposals import as_published

log = logging.getLogger("actonce.handlers")

COUNTING_MAX = 16
"""How many proposed outcomes may add to one counter at a time. Each needs a running total that stays in the counter."""
EDITING_MAX = 4
"""How many proposed outcomes may edit texts at a time. Each needs a copy of all texts in RAM."""
TEXT_RETRY_S = 0.1
"""How often to try again to publish an edit of a text that builds on edits which we lack."""
TEXT_WARNING_TRIES = 100
"""After this many tries a warning is logged, and cancelling the task gives the edit up."""

_MEMORY_WRITES = frozenset({MemoryWrite, Tally, Written})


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
        """Emitted with each outcome that we publish. What a subscriber writes goes into the same update."""
        self.stalled: Event[[Run]] = Event()
        """Emitted with a run that waits for the text edits of other tasks. Those may need its worker slot."""
        self._in_use = Counter[str]()
        """For each resource that `_limits` names, the number of proposed outcomes that use it."""
        self._queued: dict[Run, Callable[[], None]] = {}
        """For each outcome that waits for such a resource, the function that tries again."""

    def proposes(self, spec: TaskSpec) -> bool:
        """Whether the runs of this kind must propose their entries, instead of writing them at once."""
        if spec.guard != "majority":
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
        """Like `commit`, for an outcome that must be proposed. It first waits for the resources of `_limits`.

        Args:
            write: writes the entries of the memory writes, and then the `Done` entry.
            writes: those memory writes.
            body: what the proposal carries besides its entries.
        """
        limits = _limits(writes)

        def begin() -> None:
            self._queued.pop(run, None)
            if run.revoked:
                then()
            elif limits and any(self._in_use[name] >= limit for name, limit in limits.items()):
                self._queued[run] = begin
            else:
                self._in_use.update(limits.keys())
                earlier = due_proposals(self._ledger.state, run.task)
                staged = self._ledger.stage(write, Staged(body=body))
                self._propose(run, staged)
                self._publish_when_committed(run, [*earlier, staged], end if limits else then)

        def end() -> None:
            """Free the resources, and let all waiting outcomes try again."""
            self._in_use -= Counter(limits.keys())
            self._world.call_soon(self._try_queued)
            then()

        begin()

    def _try_queued(self) -> None:
        for begin in list(self._queued.values()):
            begin()

    def is_queued(self, run: Run) -> bool:
        """Whether the outcome of this run is not proposed yet, so that no other replica can know of it."""
        return run in self._queued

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
        is_outcome = due[0].outcome is not None  # an outcome comes last, so if it is first, nothing else is due
        clock = self._ledger.next_clock

        def committed() -> None:
            # A successor finds a proposal only if its author has not lost it in a crash.
            if self._ledger.durable_clock < clock and not run.revoked:
                invariants.violated(Invariant.ONE_HISTORY, f"a proposal of {run.task!r} would be published uncommitted")
            self._publish_all(run, due, then)

        self._barrier.when_committed(run, committed, is_outcome=is_outcome)

    def _publish_all(self, run: Run, due: list[Staged], then: Callable[[], None], tries: int = 0) -> None:
        """Publish these committed proposals in order. If one must wait for the edits of a text, try again later."""
        state = self._ledger.state
        for staged in due:
            part = staged.parts[0]
            is_unpublished = part.key in state.unpublished.get(run.task, ())
            if run.revoked or not is_unpublished or not is_open(state, part):
                continue
            if not self._texts.publish(staged) and not self._gives_up_text(run, tries):
                self._world.call_later(TEXT_RETRY_S, partial(self._publish_all, run, due, then, tries + 1))
                return
            self._publish(staged)
        then()

    def _gives_up_text(self, run: Run, tries: int) -> bool:
        """Whether to publish an outcome without its edit of a text, because that builds on edits which we lack.

        That is done only after a long wait and a warning, and only if somebody has cancelled the task.
        """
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
        """Write the entries of a proposal, and mark it as published so that no successor repeats that."""
        done = staged.outcome
        # The engine's parts hear of an outcome and its memory writes at once, as they do on every other replica.
        is_one_change = done is not None and _MEMORY_WRITES.issuperset(map(type, staged.records[:-1]))
        for record, data in zip(staged.records, staged.body.entries, strict=True):
            self._ledger.write(record, data, precedes_outcome=is_one_change and record is not done)
        is_success = done is not None and done.ok and not done.how
        if not is_success:  # a success is final, and so by itself marks all proposals of the task as published
            for mark in map(as_published, staged.parts):
                self._ledger.write(mark, reencode(mark))
        if done is not None:
            self.concluded.emit(done, staged.body)


def _limits(writes: Sequence[Write]) -> dict[str, int]:
    """Name the resources that these writes use, each with the number of proposed outcomes that may use it at a time."""
    limits = {}
    for write in writes:
        if type(write) is Count:
            limits[f"counter {write.name}"] = COUNTING_MAX
        elif type(write) is Revision:
            limits[f"text {write.name}"] = 1
            limits["texts"] = EDITING_MAX
    return limits
