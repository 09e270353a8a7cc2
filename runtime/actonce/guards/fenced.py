"""The `fenced` guard: a lock service, in addition to the claim, decides who may run a task.

Claims are won by the usual ownership rules, so each side of a long partition may have one. The claimant then acquires
the task's lock, and its handler starts with the fencing token. Until then the task waits without a worker slot. Three
rules add to mutual exclusion:

- *Completion is recorded.* The service remembers for days who finished a task, so the other side of a partition waits
  for the outcome instead of running it again.
- *Readers.* A task's record names the incarnations that read each intent before its effect is sent. A new holder that
  is not among them (it was partitioned) treats every effect as in doubt, whether or not it knows an intent: see
  `Outbox.prepare`.
- *No release while an effect may be in flight.* A task whose effects passed the gate stays locked for the longest
  publish timeout after the last one. The function of a `ctx.effect` is not declared in advance, so the lease is
  extended for it before it passes the gate.

Not promised: anything if the service loses data (in-memory storage, a deleted bucket, a restored backup), or if a
partition outlasts the locks' `RETENTION_S`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Protocol

from actonce.core.events import Event, Port
from actonce.core.lock_service import RETENTION_S_MIN
from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.guards.guard import Granted
from actonce.guards.lock_session import LockSession
from actonce.guards.task_locks import Hold, Permit, TaskLocks
from actonce.guards.turn_locks import TurnEntry
from actonce.mesh.membership import Membership
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce_crdt import Claim, TaskState

REQUESTS_MAX = 16
"""Maximum concurrent lock requests; further tasks queue."""

RETRY_S = 0.05
"""Delay after a write conflict or an unreachable service."""

POLL_S = 0.4
"""Initial polling interval for a task locked by another replica; later a tenth of the time waited."""

POLL_S_MAX = 10.0

WRITE_AGAIN_S = RETENTION_S_MIN / 3
"""Older records are rewritten, so that the service does not expire them."""


class LocalTasks(Protocol):
    """Knows which tasks this replica is working on."""

    def has(self, task: str) -> bool:
        """Return whether the task runs here, or waits here for its next attempt."""
        ...


class Fenced:
    """The guard "fenced" of one replica. Implements `actonce.guards.guard.Guard`."""

    def __init__(
        self,
        world: World,
        ledger: Ledger,
        membership: Membership,
        settings: Settings,
        agent: Agent,
        me: Member,
        journal: str,
        *,
        note: Callable[[str], None],
    ) -> None:
        """Args:
        journal: id of the journal.
        note: records an event for operators.
        """
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._me = me
        self._agent = agent.name
        self._note = note
        self.granted: Granted = Event()
        self.lock_lost: Event[[str]] = Event()
        """Others may now hold the lock of this task, which we held."""
        self.local_tasks: Port[LocalTasks] = Port()
        self.session: LockSession | None = None
        self.holds_of: dict[str, Hold] = {}
        """Tasks that we claimed or must release."""
        self._leaving = self._had_error = False
        self._retention_s = {
            kind: settings.retention_s if spec.retention_s is None else spec.retention_s
            for kind, spec in agent.tasks.items()
            if spec.guard == "fenced"
        }
        self._settle_s = max((sink.publish_timeout_s for sink in agent.sinks.values()), default=0.0)
        if world.locks is not None and agent.is_fenced:
            self.session = LockSession(world, world.locks, settings, agent.name, me.name, journal, agent.lease_s)
            self._locks = TaskLocks(world, world.locks, self.session, agent.name, me)

    # The guard

    def may_ask(self) -> bool:
        return self.session is not None and self.session.live

    def is_cut_off(self) -> bool:
        return not self.may_ask() and self._membership.misses_somebody

    def ask(self, task: str, epoch: int) -> None:
        hold = self.holds_of.get(task)
        if hold is None:
            hold = self.holds_of[task] = Hold(task, epoch, next_at=math.inf)
        hold.epoch = epoch
        hold.since = self._world.now()
        # What the claim was based on is on disk before others can learn from the service that we have the task.
        self._ledger.when_durable(lambda: self._durable(hold))

    def asking(self) -> int:
        """The number of requested locks with no known holder."""
        return sum(hold.permit is None and not hold.why for hold in self.holds_of.values()) if self.may_ask() else 0

    def claimants(self, state: TaskState) -> frozenset[Member]:
        claim = state.standing
        return frozenset() if claim is None else frozenset({Member(*claim.claimant)})

    def holds(self, task: str, state: TaskState, epoch: int) -> bool:
        hold = self.holds_of.get(task)
        return hold is not None and hold.ours and hold.epoch == epoch and self._is_claimed(hold)

    def begun(self, state: TaskState, claim: Claim) -> bool:
        """Only the service knows: a claim that never got its lock counts as one that did."""
        return True

    def until(self, run: Run) -> float:
        """The lease end less the publish timeout: an effect sent by then arrives within the lease or never."""
        permit = self._permit_of(run)
        if permit is None or self.session is None or self._overhang_s(permit) > self.session.extension_s:
            return -math.inf
        return permit.lease.until - self._settle_s

    def kept(self, run: Run, clock: int, others: Mapping[int, int]) -> bool:
        """Require all recorded readers, even those not in play, because the record says that they know every intent."""
        hold = self.holds_of.get(run.task)
        readers = hold.permit.readers if hold is not None and hold.permit is not None else frozenset()
        known = {**others, self._ledger.client_id: clock}
        return all(self._has_read(member, known) for member in readers - {self._me})

    def unknown_since(self, run: Run) -> float | None:
        hold = self.holds_of.get(run.task)
        if hold is None or hold.permit is None:
            return 0.0  # it was lost, and the run is about to hear of it
        return hold.permit.since_s if hold.permit.doubtful else None

    def leaving(self, run: Run) -> None:
        hold = self.holds_of.get(run.task)
        if hold is not None and hold.permit is not None:
            hold.permit.left_at = self._world.now()

    def ended(self, task: str, epoch: int) -> None:
        """Nothing to do: `tick` notices the ended claim and releases the lock once the handler has ended."""

    # Functions as effects

    def allow_for(self, run: Run, key: str, duration_s: float) -> None:
        """Close the run's gate until no other replica could get its lock during a call of this duration."""
        permit = self._permit_of(run)
        if permit is not None:
            permit.calls[key] = duration_s
            run.until = self.until(run)
            self.tick()

    def returned(self, run: Run, key: str) -> None:
        """The call has ended by itself."""
        permit = self._permit_of(run)
        if permit is not None:
            permit.calls.pop(key, None)

    def _permit_of(self, run: Run) -> Permit | None:
        hold = self.holds_of.get(run.task)
        if hold is None or hold.permit is None or hold.epoch != run.epoch or hold.permit.token != run.fence:
            return None
        return hold.permit

    def _overhang_s(self, permit: Permit) -> float:
        """By how much its longest call exceeds the publish timeouts, for which every lease allows."""
        return max(0.0, max(permit.calls.values()) - self._settle_s) if permit.calls else 0.0

    # Status

    def waiting(self, task: str) -> str:
        """The wait reason of a task, or "" if it is not waiting for a lock."""
        state = self._ledger.tasks.resident.get(task)
        hold = self.holds_of.get(task)
        if state is None or state.task is None or state.done is not None or state.task.kind not in self._retention_s:
            return ""
        if self.session is not None and self.session.error and not self.session.live:
            return self.warning()
        if hold is None or not hold.why or not self._is_wanted(hold):
            return ""
        return (
            f"waits for its lock: {hold.why}. Only the holder runs it. If this lasts, check the holder and the "
            "lock service."
        )

    def warning(self) -> str:
        """What is wrong with the lock service, or ""."""
        session = self.session
        if session is None or not session.error or self._world.locks is None:
            return ""
        for_s = self._world.now() - session.error_since
        return (
            f"waiting for the lock service {self._world.locks.where}: {session.error}, for {for_s:.0f} s. "
            "Fenced tasks cannot run here without a lease. Restore the service or the network."
        )

    def facts(self) -> dict[str, object] | None:
        """For `status`; None where no kind is fenced."""
        if self.session is None or self._world.locks is None:
            return None
        until = self.session.lease.until if self.session.lease is not None else -math.inf
        return {
            "service": self._world.locks.where,
            "lease_s": round(until - self._world.now(), 3) if self.session.live else None,
            "held": sum(hold.ours for hold in self.holds_of.values()),
            "waiting": sum(not hold.ours for hold in self.holds_of.values()),
            "trouble": self.warning() or None,
        }

    # Progress

    @property
    def waits(self) -> bool:
        """Whether there is a lock session that needs ticks."""
        return self.session is not None

    def tick(self) -> None:
        """Renew the lease and advance each task's lock."""
        if self.session is None:
            return
        permits = (hold.permit for hold in self.holds_of.values() if hold.permit is not None and hold.permit.calls)
        self.session.extend(max(map(self._overhang_s, permits), default=0.0))
        if not self._membership.has_failed:  # or the lease ends, and with it the locks that we cannot give back
            self.session.pump()
        self._log_service_errors()
        if not self.session.live:
            return
        in_play = self._membership.in_play()
        waiting = [hold for hold in self.holds_of.values() if not hold.busy]
        requests = len(self.holds_of) - len(waiting)
        for hold in sorted(waiting, key=lambda hold: hold.next_at):
            asked = False
            if requests < REQUESTS_MAX and self._world.now() >= hold.next_at:
                asked = self._request(hold, in_play)
                requests += asked
            if not asked and hold.ours and self._is_wanted(hold) and not self.local_tasks.get().has(hold.task):
                self._pass_on(hold)

    @property
    def idle(self) -> bool:
        """Whether there is nothing to send to the service, or no live lease to send it under."""
        return self.session is None or not self.session.live or not self.holds_of

    def leave(self) -> None:
        """Release the locks of tasks that are not running."""
        self._leaving = True
        self.tick()

    def end(self) -> None:
        """After the last handler: give up the lease, unless something that passed the gate may still arrive."""
        if self.session is not None and not self.holds_of:
            self.session.end()

    # One task

    def _durable(self, hold: Hold) -> None:
        hold.next_at = -math.inf
        self.tick()

    def _pass_on(self, hold: Hold) -> None:
        assert hold.permit is not None
        if hold.permit.told != hold.epoch and self._conversation_to_enter(hold) is None:
            hold.permit.told = hold.epoch
            self.granted.emit(hold.task, hold.epoch, hold.permit.token)

    def _request(self, hold: Hold, in_play: frozenset[Member]) -> bool:
        """Ask the service for whatever the task needs next. Whether something was asked."""
        if not self._is_wanted(hold):
            return self._give_back(hold)
        if hold.permit is None or hold.permit.lease.lost:
            if self.local_tasks.get().has(hold.task):  # under a permit that is gone
                self.lock_lost.emit(hold.task)
                return False
            hold.permit = None
            now = self._world.now()
            hold.next_at = now + min(max(POLL_S, (now - hold.since) / 10), POLL_S_MAX)
            self._note_void(hold)
            self._locks.acquire(hold, in_play, lambda: self._asked(hold))
            return True
        readers = hold.permit.readers
        if not hold.permit.doubtful:
            readers = self._readers(readers, in_play)
        is_old = self._world.now() >= hold.written_at + WRITE_AGAIN_S
        if hold.revision is None or readers != hold.permit.readers or is_old:
            hold.next_at = self._world.now() + RETRY_S
            hold.permit.readers |= readers  # a new one is waited for before it is recorded
            self._locks.amend(hold, readers, self.tick)
            return True
        return self._enter(hold)

    def _conversation_to_enter(self, hold: Hold) -> str | None:
        """The conversation of a turn whose lock we hold, until its register names the turn."""
        if hold.permit is None or hold.permit.entered == hold.epoch:
            return None
        state = self._ledger.task(hold.task)
        return state.turn.conversation if state.turn is not None and state.cancel is None else None

    def _enter(self, hold: Hold) -> bool:
        conversation = self._conversation_to_enter(hold)
        if conversation is None or hold.permit is None or self.session is None or self._world.locks is None:
            return False
        now = self._world.now()
        hold.next_at = now + min(max(POLL_S, (now - hold.since) / 10), POLL_S_MAX)
        self._note_void(hold)
        TurnEntry(
            locks=self._world.locks,
            session=self.session,
            ledger=self._ledger,
            membership=self._membership,
            agent=self._agent,
            conversation=conversation,
            hold=hold,
            permit=hold.permit,
            then=self.tick,
        ).start()
        return True

    def _note_void(self, hold: Hold) -> None:
        """Record which completions in the service are void because the task was retried or forgotten since.

        Nothing above a floor has been forgotten: if we do not know of it, it finished on the other side of a partition.
        """
        state = self._ledger.task(hold.task)
        assert state.task is not None
        hold.unloaded = _unloaded_by(state)
        hold.reopened = state.reopen.epoch if state.reopen is not None else 0
        floor = min((one.until for one in self._ledger.state.floors), default=0)
        hold.forgotten_ms = (min(state.task.stamp, floor) >> 16) - self._retention_s[state.task.kind] * 1000

    def _asked(self, hold: Hold) -> None:
        if hold.permit is None and not hold.why:
            hold.next_at = self._world.now() + RETRY_S * (1 + self._world.rng.random())
        elif self._conversation_to_enter(hold) is not None:
            hold.next_at = -math.inf
        self.tick()

    def _is_claimed(self, hold: Hold) -> bool:
        """The winning claim is ours, and there is no outcome."""
        state = self._ledger.task(hold.task)
        # A claim of ours may outlive a task that others have forgotten. It requests nothing.
        return state.task is not None and state.done is None and self._me in self.claimants(state)

    def _is_wanted(self, hold: Hold) -> bool:
        """We run it, or are going to."""
        return self._is_claimed(hold) and (not self._leaving or self.local_tasks.get().has(hold.task))

    def _give_back(self, hold: Hold) -> bool:
        if self.local_tasks.get().has(hold.task):
            return False
        state = self._ledger.task(hold.task)
        now = self._world.now()
        done = state.done is not None or state.task is None
        if hold.unsure is None and (hold.permit is None or hold.permit.lease.lost):
            del self.holds_of[hold.task]
            return False
        permit = hold.permit
        if not done and permit is not None and now < permit.left_at + self._settle_s + self._overhang_s(permit):
            return False
        hold.next_at = now + RETRY_S
        if done:
            hold.busy = True  # the outcome is on disk before the service calls the task done
            epoch = hold.epoch  # of a retry that comes meanwhile the claim is a later one
            self._ledger.when_durable(lambda: self._record_done(hold, epoch))
        else:
            hold.unloaded = _unloaded_by(state)
            self._locks.give_back(hold, None, lambda: self._gave_back(hold))
        return True

    def _record_done(self, hold: Hold, epoch: int) -> None:
        hold.busy = False
        self._locks.give_back(hold, epoch, lambda: self._gave_back(hold))

    def _gave_back(self, hold: Hold) -> None:
        if hold.permit is None and hold.unsure is None and not self._is_wanted(hold):
            del self.holds_of[hold.task]
        self.tick()

    def _readers(self, readers: frozenset[Member], in_play: frozenset[Member]) -> frozenset[Member]:
        """The members in play that are readers already or have read everything we have, and this replica."""
        return frozenset(member for member in in_play if member in readers or self._has_read_all(member)) | {self._me}

    def _has_read_all(self, member: Member) -> bool:
        return self._has_read(member, self._ledger.state_vector())

    def _has_read(self, member: Member, clocks: Mapping[int, int]) -> bool:
        peer = self._membership.peers.get(member.name)
        return peer is not None and peer.member == member and peer.covers(clocks)

    def _log_service_errors(self) -> None:
        """Log an event when the lock service starts or stops failing."""
        assert self.session is not None
        trouble = bool(self.session.error)
        if trouble != self._had_error:
            self._had_error = trouble
            self._note(self.warning() if trouble else "the lock service answers again")


def _unloaded_by(state: TaskState) -> tuple[int, str] | None:
    waiting = state.waiting
    return (waiting.epoch, waiting.author) if waiting is not None and waiting.unloaded else None
