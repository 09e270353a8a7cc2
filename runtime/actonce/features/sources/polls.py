"""The engine side of polled sources: who polls, when items count as accepted, and the cursor.

Polling a source is one endless task, `poll:NAME`. Ownership, claims and the gate therefore choose the poller as for any
other task. The other replicas are hot standbys and continue from the cursor on takeover. The task holds no worker slot.

Ordering prevents loss. Tasks are written first. The cursor is written only when they are on disk here and every member
in play has read them, and the next call starts only when the cursor has been replicated in the same way. A source may
therefore discard everything before the cursor it is given. If the poller dies in between, the next one fetches the same
items and deduplicates them by key. While admission control refuses new tasks, the rest of a batch waits here, and so
does its cursor.

Cursors are opaque. They are ordered by the epoch of their claim and then by number, so a late write from a paused
poller changes nothing (`actonce_crdt.cursor`).

Not promised: that only one call runs at a time. Each side of a partition longer than the grace period polls. Afterwards
the cursor of the later claim wins, not the one that read further, and the other side's items may be fetched again and
deduplicated. That works while outcomes are retained: after a partition longer than the kind's retention plus
`forget_after_s`, such items run again. A call in progress when its replica was suspended may reach the source late,
with a cursor that others have passed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from actonce.core.ownership import owner
from actonce.core.problems import Problem
from actonce.core.world import World, nothing
from actonce.features.sources.backoff import AGAIN_S_MAX, pause_s
from actonce.features.sources.lost_cursors import LostCursors
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.model.sources import Poll
from actonce.storage.ledger import Ledger
from actonce.tasks.commands import TaskCommands
from actonce.tasks.control_state import ActiveControls
from actonce.tasks.executor import Executor
from actonce.tasks.intake.admission import Admission
from actonce.tasks.intake.inbox import Inbox
from actonce.tasks.readiness import Terms
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce_crdt import Cursor, pack_value, same_value

NOTHING = pack_value(None)


@dataclass(frozen=True, slots=True)
class Batch:
    """The validated and packed result of one poll call."""

    since: Cursor | None
    """Where it began."""
    items: tuple[tuple[str, str, bytes], ...]
    """Task, kind, payload."""
    cursor: bytes
    more: bool
    turns: Mapping[str, Terms] = field(default_factory=dict)
    """The terms of the items that belong to a conversation, by task."""


class Polls:
    """The polled sources of the agent on one replica."""

    def __init__(
        self,
        world: World,
        agent: Agent,
        ledger: Ledger,
        membership: Membership,
        inbox: Inbox,
        barrier: ReplicationBarrier,
        executor: Executor,
        controls: ActiveControls,
        admission: Admission,
        guards: Guards,
        commands: TaskCommands,
    ) -> None:
        self._guards = guards
        self._admission = admission
        self._world = world
        self._agent = agent
        self._ledger = ledger
        self._membership = membership
        self._inbox = inbox
        self._barrier = barrier
        self._executor = executor
        self._controls = controls
        self._commands = commands
        self._lost_cursors = LostCursors(agent, ledger)
        self._suspended: list[tuple[Run, Poll, Callable[[Cursor | None], None]]] = []
        """Runs that wait for a control command to be lifted."""
        self._held: list[tuple[Run, Poll, Batch, Callable[[bool], None]]] = []
        """The rest of batches that wait for admission."""
        self._held_stores: list[tuple[Run, str, Callable[[], None]]] = []
        """Large items that wait for admission before their blob is stored."""
        self._failures: Counter[str] = Counter()
        """Source -> calls in a row that failed here."""
        self._errors: dict[str, str] = {}

    @property
    def me(self) -> str:
        """Name of this replica."""
        return self._membership.me.name

    def scan(self) -> None:
        """Begin what nobody has begun yet, or may go on. The caller has checked that we may act at this moment."""
        if not self._agent.polls:
            return
        resumed = [waiting for waiting in self._suspended if waiting[0].revoked or not self._is_suspended(waiting[1])]
        self._suspended = [waiting for waiting in self._suspended if waiting not in resumed]
        for run, poll, reply in resumed:
            self.begin(run=run, poll=poll, reply=reply)
        held = self._held
        self._held = []
        for run, poll, batch, taken in held:
            self.take(run, poll, batch, taken)
        held_stores = self._held_stores
        self._held_stores = []
        for run, task, admitted in held_stores:
            self.when_admitted(run, task, admitted)
        for _, poll in sorted(self._agent.polls.items()):
            state = self._ledger.task(poll.task)
            # Cancelled while undeclared, late, or quarantined for other tasks' crashes: see `begin`.
            over = state.task is not None and state.done is not None and not state.done.ok
            if over or poll.task not in self._ledger.tasks:
                if self._lost_cursors.holds_back(poll):
                    continue
                able = self._membership.able(poll.task)
                if owner(poll.task, self._membership.in_play(), able) != self._membership.me:
                    continue
                if over:
                    self._commands.retry(poll.task, nothing)
                else:
                    self._inbox.add(poll.task, poll.task, NOTHING, Terms())

    def begin(self, run: Run, poll: Poll, reply: Callable[[Cursor | None], None]) -> None:
        """Reply with the cursor from which to poll, once that is allowed; or at once if the run is revoked."""
        self._executor.waits.park(run)
        if not run.revoked and self._is_suspended(poll):
            self._suspended.append((run, poll, reply))
            return

        def read() -> None:
            self._barrier.when_open(run, answer)

        def answer() -> None:
            reply(self._ledger.state.cursors.get(poll.name))

        self._barrier.when_all_read(run, read)

    def _is_suspended(self, poll: Poll) -> bool:
        """Whether a control command suspends polling. A drain accepts nothing new, and a call starts like any task."""
        taken = self._controls.accepts(poll.task) and self._controls.accepts(poll.kind)
        return not taken or not self._controls.may_start(poll.task)

    def when_admitted(self, run: Run, task: str, reply: Callable[[], None]) -> None:
        """Reply once admission control would let this item in, or the run is revoked."""
        if not run.revoked and self._must_wait(task):
            self._held_stores.append((run, task, reply))
        else:
            reply()

    def take(self, run: Run, poll: Poll, batch: Batch, reply: Callable[[bool], None]) -> None:
        """Take the items in, then move the cursor; reply whether it moved."""
        self._barrier.when_open(run, lambda: self._take(run, poll, batch, reply))

    def _take(self, run: Run, poll: Poll, batch: Batch, reply: Callable[[bool], None]) -> None:
        self._failures.pop(poll.name, None)
        if run.revoked:
            reply(False)
            return
        for index, (task, kind, payload) in enumerate(batch.items):
            if self._must_wait(task) or (task in batch.turns and self._guards.of(kind).is_cut_off()):
                self._held.append((run, poll, replace(batch, items=batch.items[index:]), reply))
                return
            self._inbox.warn_of_other_item(poll.name, task, payload)
            self._inbox.add(task, kind, payload, batch.turns.get(task) or Terms())
        # Also what others wrote: of an item that we found known, perhaps nobody else has read yet.
        self._barrier.when_all_read(run, lambda: self._move(run, poll, batch, reply))

    def _must_wait(self, task: str) -> bool:
        return self._admission.holds_sources and not self._admission.is_exempt(task)

    def _move(self, run: Run, poll: Poll, batch: Batch, reply: Callable[[bool], None]) -> None:
        known = self._ledger.state.cursors.get(poll.name)
        stale = known != batch.since or (known is not None and known.epoch > run.epoch)
        if run.revoked or stale or same_value(batch.cursor, known.value if known is not None else NOTHING):
            reply(False)  # where the other side of a partition had read further, that is where we go on
            return
        number = known.number + 1 if known is not None else 1
        me = self._membership.me.name
        stamp = self._ledger.stamp()
        cursor = Cursor(poll.name, stamp, me, run.epoch, number, batch.cursor)
        self._ledger.write(cursor)
        self._lost_cursors.note_kind(cursor, poll.kind)
        reply(True)

    def failed(self, poll: Poll, error: str, asked_s: float) -> float:
        """Count a failed call, and return how long to wait: at least the `asked_s` that its service has asked for."""
        self._failures[poll.name] += 1
        self._errors[poll.name] = f"{error} (the service asked for a pause of {asked_s:.0f} s)" if asked_s else error
        backoff_s = pause_s(self._failures[poll.name], self._world.rng.random(), max(AGAIN_S_MAX, poll.period_s))
        return max(backoff_s, asked_s)

    def warnings(self) -> Iterator[Problem]:
        """A health warning for each source that waits for a lost cursor, or whose last call failed on this replica."""
        yield from self._lost_cursors.warnings()
        for name, times in sorted(self._failures.items()):
            if self._executor.has(self._agent.polls[name].task):
                yield Problem(
                    f"source fails: {name}",
                    f"source {name!r}: {times} calls in a row failed, the last with {self._errors[name]}. No "
                    "new items arrive until a call succeeds. Fix the error if it persists.",
                )

    def facts(self) -> dict[str, Any]:
        """For `status`: by name, who polls, how far, and how many calls in a row failed here."""
        rows: dict[str, Any] = {}
        for name, poll in sorted(self._agent.polls.items()):
            state = self._ledger.task(poll.task)
            known = self._ledger.state.cursors.get(name)
            claim = state.standing if state.done is None else None
            rows[name] = {
                "poller": claim.claimant[0] if claim is not None else None,
                "cursor": [known.epoch, known.number] if known is not None else None,
                "failures": self._failures[name],
            }
        return rows
