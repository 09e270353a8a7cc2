"""Holds a run back until its entries are replicated, or until the gate is open for it.

If a replica sent an effect and died before any peer had read the record of it, its successor would not know of the
effect. So the outbox waits here before an effect leaves. Likewise a step waits before it counts as finished, and the
executor before it starts a run that others must know of.

A *clock* is a position in one replica's log, and a *client id* names that log. The members *in play* are all that could
own a task (`core/ownership.py`). A run is *revoked* when it may no longer act, as after a failover or a cancellation.

The usual wait ends when our entries are on our disk, and every member in play has read them. Where `Quorums` apply, a
step or an outcome waits only for the disks of a majority. Any other entry also waits for the members that may not lag:
`runtime/docs/internals/guards.md` says why.

A revoked run is always released, so callers must check `run.revoked` afterwards.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from actonce.core.events import Event
from actonce.core.ownership import Member
from actonce.guards.guard import Guards
from actonce.guards.quorums import Quorums
from actonce.mesh.membership import Membership
from actonce.model.run import Gate, Run
from actonce.storage.ledger import Ledger
from actonce.tasks.replication.acknowledgements import CROWD
from actonce.tasks.replication.progress import Progress


class Barrier(Protocol):
    """What steps and waits need of `ReplicationBarrier`."""

    def when_open(self, run: Run, reply: Callable[[], None]) -> None: ...

    def when_safe_nearby(self, run: Run, reply: Callable[[], None]) -> None: ...

    def when_all_read(self, run: Run, reply: Callable[[], None]) -> None: ...


@dataclass(frozen=True, slots=True, eq=False)
class _Pending:
    """One wait of a run for replication."""

    clock: int
    """Our entries below this clock must be replicated."""
    run: Run
    reply: Callable[[], None]
    also: Mapping[int, int] = field(default_factory=dict)
    """Client id of another replica -> clock that every member in play must have read too."""
    heard_after: float = -math.inf
    """We must have read all that every member in play had read at this time, on our clock."""
    skips_distant: bool = False
    """Only the members of `Membership.others_nearby` must have read the entries."""
    needs_lease: bool = False
    """The claim's lease must still hold once the entries are replicated."""
    needs_only_quorum: bool = False
    """Where `Quorums` apply, the disks of a majority are enough."""


class ReplicationBarrier:
    """The runs of one replica that wait for replication or for the gate."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        membership: Membership,
        progress: Progress,
        gate: Gate,
        guards: Guards,
        quorums: Quorums,
    ) -> None:
        self._ledger = ledger
        self._membership = membership
        self._progress = progress
        self._gate = gate
        self._guards = guards
        self._quorums = quorums
        self.released: Event[[int]] = Event()
        """Emitted with the number of waits for replication that have just ended."""
        self.needs_majority: Event[[int]] = Event()
        """Emitted with a clock when a run begins to wait until a majority has our entries below it on disk."""
        self.needs_all: Event[[int]] = Event()
        """Emitted with a clock when a run begins a wait for which a majority is not enough."""
        self._pending: list[_Pending] = []
        self._at_gate: list[tuple[Run, Callable[[], None]]] = []

    def when_open(self, run: Run, reply: Callable[[], None]) -> None:
        """Reply when the gate is open for this run, or will never be."""
        if not self._at_gate and self._gate.is_open(run):
            reply()
            return
        self._at_gate.append((run, reply))
        self._pump_few()

    def when_safe(self, run: Run, reply: Callable[[], None]) -> None:
        """Reply once all that we wrote is on disk and read by every member in play, or the run is revoked.

        If the kind has a guard, the reply also waits until any replica that could get the task next would find it all.
        """
        self.when_replicated(self._ledger.next_clock, run, reply)

    def when_safe_nearby(self, run: Run, reply: Callable[[], None]) -> None:
        """Like `when_safe`, without waiting for a distant member. Enough for a step, and never for an effect.

        The distant member does not go on without a member that has read the entries: see `may_have_acted_alone` in
        `mesh/catch_up.py`.
        """
        clock = self._ledger.next_clock
        self._wait(_Pending(clock=clock, run=run, reply=reply, skips_distant=True, needs_only_quorum=True))

    def when_committed(self, run: Run, reply: Callable[[], None], *, is_outcome: bool = False) -> None:
        """Like `when_safe_nearby`, but the claim's lease must still hold then. Every successor inherits such entries.

        The voters' confirmations alone do not show that, since voters also store what a superseded run has written.

        Args:
            is_outcome: the entries are the task's outcome. Only then is a majority enough where `Quorums` apply.
        """
        self._wait(
            _Pending(
                clock=self._ledger.next_clock,
                run=run,
                reply=reply,
                skips_distant=True,
                needs_lease=True,
                needs_only_quorum=is_outcome,
            )
        )

    def when_replicated(self, clock: int, run: Run, reply: Callable[[], None]) -> None:
        """Like `when_safe`, for our entries below `clock` only."""
        self._wait(_Pending(clock=clock, run=run, reply=reply))

    def when_all_read(self, run: Run, reply: Callable[[], None], *, heard_after: float = -math.inf) -> None:
        """Like `when_safe`, for all entries that we know, whoever wrote them.

        Args:
            heard_after: also wait until we have read all that the other members had read at this time.
        """
        known = dict(self._ledger.state_vector())
        known.pop(self._ledger.client_id, None)
        self._wait(_Pending(clock=self._ledger.next_clock, run=run, reply=reply, also=known, heard_after=heard_after))

    def _wait(self, pending: _Pending) -> None:
        self._pending.append(pending)
        if pending.run.spec.guard == "majority":
            self.needs_majority.emit(pending.clock)
        if not (pending.needs_only_quorum and self._quorums.apply_to(pending.run.spec)):
            self.needs_all.emit(pending.clock)
        # If the entries are not on disk yet, the engine pumps when they get there.
        if pending.clock <= self._ledger.durable_clock or pending.run.revoked:
            self._pump_few()

    def _pump_few(self) -> None:
        """Pump at once, unless so many wait that the scan is better left to the engine's next pump."""
        if len(self._pending) + len(self._at_gate) <= CROWD:
            self.pump()

    @property
    def waits(self) -> bool:
        """Whether any run waits here."""
        return bool(self._pending or self._at_gate)

    def awaits_flushed_entries(self) -> bool:
        """Whether a run waits for entries that have already become an update. `storage/batching.py` asks that."""
        flushed = self._ledger.document.next_clock
        return any(pending.clock <= flushed for pending in self._pending)

    def pump(self) -> None:
        """Release the runs whose wait is over. The engine calls this when the disk or a peer has made progress."""
        if self._pending:
            # Lingering members too: one that comes back within its grace may take over from us at once if we die.
            members = self._membership.others_in_play()
            safe = self._progress.read_by_all(members)
            nearby = self._membership.others_nearby()
            safe_nearby = safe if nearby is members else self._progress.read_by_all(nearby)
            # A majority can end a wait sooner only if some voter has more on disk than all members have read.
            on_majority = self._quorums.kept_clock() if self._progress.highest_kept() > safe else 0
            ready = []
            for pending in self._pending:
                read = safe_nearby if pending.skips_distant else safe
                if (
                    pending.run.revoked
                    or (pending.clock <= read and self._is_safe(pending, members))
                    or (pending.clock <= on_majority and self._is_safe_on_quorum(pending))
                ):
                    ready.append(pending)
            if ready:
                gone = set(ready)
                self._pending = [pending for pending in self._pending if pending not in gone]
                for pending in ready:
                    pending.reply()
                self.released.emit(len(ready))
        if self._at_gate:
            passed = [(run, reply) for run, reply in self._at_gate if self._gate.is_open(run) or run.revoked]
            if passed:
                through = set(passed)
                self._at_gate = [waiting for waiting in self._at_gate if waiting not in through]
                for _, reply in passed:
                    reply()

    def _is_safe_on_quorum(self, pending: _Pending) -> bool:
        """Whether a wait may end although some members have not read its entries. A majority has them on disk."""
        is_full_exchange = pending.also or pending.heard_after > -math.inf  # see `when_all_read`
        if is_full_exchange or not self._quorums.apply_to(pending.run.spec):
            return False
        members = frozenset() if pending.needs_only_quorum else self._membership.others_awaited()
        return pending.clock <= self._progress.read_by_all(members) and self._is_safe(pending, members)

    def _is_safe(self, pending: _Pending, members: frozenset[Member]) -> bool:
        """Whether the further conditions of a wait hold. The caller has checked that our own entries were read."""
        if pending.also and not self._progress.have_read(members, pending.also):
            return False
        if pending.heard_after > -math.inf and not self._progress.have_answered(members, pending.heard_after):
            return False
        if pending.needs_lease and not self._gate.has_lease(pending.run):
            return False
        return self._guards.of(pending.run.spec.kind).kept(pending.run, pending.clock, pending.also)
