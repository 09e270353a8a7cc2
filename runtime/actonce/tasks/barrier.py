"""Holds a run back until its entries are replicated, or until the gate is open for it.

The executor waits here before it starts a run that others must know of, steps before they count as finished, and the
outbox before an effect leaves. A revoked run is always released, so callers check `run.revoked` afterwards.

Where `Quorums` apply, a step or an outcome waits only for a majority. Any other entry also waits for the members that
may not lag: `runtime/docs/internals/guards.md` says why.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Protocol

from actonce.core.events import Event
from actonce.core.ownership import Member
from actonce.guards.guard import Guards
from actonce.guards.quorums import Quorums
from actonce.mesh.membership import Membership
from actonce.model.run import Gate, Run
from actonce.storage.ledger import Ledger
from actonce.tasks.intake.inbox import CROWD


class Barrier(Protocol):
    """What steps and waits need of `ReplicationBarrier`."""

    def when_open(self, run: Run, reply: Callable[[], None]) -> None: ...

    def when_safe_nearby(self, run: Run, reply: Callable[[], None]) -> None: ...

    def when_all_read(self, run: Run, reply: Callable[[], None]) -> None: ...


@dataclass(frozen=True, slots=True, eq=False)
class _Pending:
    clock: int
    run: Run
    reply: Callable[[], None]
    also: Mapping[int, int] = field(default_factory=dict)
    """Client id of another replica -> clock that every member in play must have read too."""
    heard_after: float = -math.inf
    """We must have read all that every member in play had read at this time, on our clock."""
    skips_distant: bool = False
    needs_lease: bool = False
    needs_only_quorum: bool = False


class ReplicationBarrier:
    """The runs of one replica that wait for replication or for the gate."""

    def __init__(self, *, ledger: Ledger, membership: Membership, gate: Gate, guards: Guards, quorums: Quorums) -> None:
        self._ledger = ledger
        self._membership = membership
        self._gate = gate
        self._guards = guards
        self._quorums = quorums
        self.released: Event[[int]] = Event()
        """This many runs have just had their reply, after a wait for replication."""
        self.needs_majority: Event[[int]] = Event()
        """A run begins to wait until a majority of the voters has our entries below this clock on disk."""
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

        Where the kind has a guard: and once whoever may be given the task next will find it.
        """
        self.when_replicated(self._ledger.next_clock, run, reply)

    def when_safe_nearby(self, run: Run, reply: Callable[[], None]) -> None:
        """Like `when_safe`, without waiting for a distant member. Enough for a step, and never for an effect.

        That member does not go on without one of those who have read it: see `may_have_acted_alone`.
        """
        clock = self._ledger.next_clock
        self._wait(_Pending(clock=clock, run=run, reply=reply, skips_distant=True, needs_only_quorum=True))

    def when_committed(self, run: Run, reply: Callable[[], None], *, is_outcome: bool = False) -> None:
        """Like `when_safe_nearby`, and the claim's lease holds after that. Every successor then inherits the entries.

        Confirmations alone do not show that: voters also store what a superseded run has written.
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
        """The same for all that we know, whoever wrote it. With `heard_after`, the exchange goes both ways."""
        known = dict(self._ledger.state_vector())
        known.pop(self._ledger.client_id, None)
        self._wait(_Pending(clock=self._ledger.next_clock, run=run, reply=reply, also=known, heard_after=heard_after))

    def _wait(self, pending: _Pending) -> None:
        self._pending.append(pending)
        if pending.run.spec.guard == "majority":
            self.needs_majority.emit(pending.clock)
        if pending.clock <= self._ledger.durable_clock or pending.run.revoked:  # else the disk causes a pump
            self._pump_few()

    def _pump_few(self) -> None:
        if len(self._pending) + len(self._at_gate) <= CROWD:
            self.pump()

    @property
    def waits(self) -> bool:
        """Something waits for others to read, or to answer."""
        return bool(self._pending or self._at_gate)

    def awaits_flushed_entries(self) -> bool:
        """As `InFlight.awaits_flushed_entries`."""
        flushed = self._ledger.document.next_clock
        return any(pending.clock <= flushed for pending in self._pending)

    def pump(self) -> None:
        """Contact, acknowledgement or disk made progress: release what waited for it."""
        if self._pending:
            # Lingering members too: one that comes back within its grace may take over from us at once if we die.
            members = self._membership.others_in_play()
            safe = self._safe_clock(members)
            nearby = self._membership.others_nearby()
            safe_nearby = safe if nearby is members else self._safe_clock(nearby)
            is_a_voter_ahead = max(map(attrgetter("kept"), self._membership.peers.values()), default=0) > safe
            kept = self._quorums.kept_clock() if is_a_voter_ahead else 0
            ready = [
                pending
                for pending in self._pending
                if pending.run.revoked
                or (
                    pending.clock <= (safe_nearby if pending.skips_distant else safe)
                    and self._is_safe(pending, members)
                )
                or (pending.clock <= kept and self._is_safe_on_quorum(pending))
            ]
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
        """A majority has the entries on disk. Return whether the other members need not be waited for."""
        if pending.also or pending.heard_after > -math.inf or not self._quorums.apply_to(pending.run.spec):
            return False
        members = frozenset() if pending.needs_only_quorum else self._membership.others_awaited()
        return pending.clock <= self._safe_clock(members) and self._is_safe(pending, members)

    def _is_safe(self, pending: _Pending, members: frozenset[Member]) -> bool:
        if not self._have_read(members, pending.also):
            return False
        if pending.heard_after > -math.inf and not self._have_answered(members, pending.heard_after):
            return False
        if pending.needs_lease and not self._gate.has_lease(pending.run):
            return False
        return self._guards.of(pending.run.spec.kind).kept(pending.run, pending.clock, pending.also)

    def _safe_clock(self, members: frozenset[Member]) -> int:
        """Our entries below this clock are on disk here and read by every member in play."""
        safe = self._ledger.durable_clock
        for member in members:
            peer = self._membership.peers.get(member.name)
            if peer is None or peer.member.incarnation != member.incarnation:
                return 0
            safe = min(safe, peer.read.get(self._ledger.client_id, 0))
        return safe

    def _have_answered(self, members: frozenset[Member], since: float) -> bool:
        peers = [self._membership.peers.get(member.name) for member in members]
        return all(peer is not None and peer.contact > since for peer in peers)

    def _have_read(self, members: frozenset[Member], clocks: Mapping[int, int]) -> bool:
        """Whether every one of these members has read these clocks."""
        if not clocks:
            return True
        peers = [self._membership.peers.get(member.name) for member in members]
        return all(peer is not None and peer.covers(clocks) for peer in peers)
