"""One replica's engine: drives the parts that `wiring` builds. Synchronous, on one thread; waits for nothing.

What comes in: frames (by `Gossip`), timers, rows that reached the disk, requests of handlers and callers. After each
of them `wake` asks for one `_pump` in a later turn of the loop: look whether we may act, claim, release effects and
submissions. Whatever a part needs to remember, it keeps itself; the engine keeps only the order in which they run.
An idle replica skips the parts whose inputs have not changed: see `idleness`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from actonce.core.errors import ActonceError, ReplicaFailed
from actonce.core.journal import Recovered
from actonce.core.ownership import Member
from actonce.core.placement import NO_TRAITS, Traits
from actonce.core.settings import Settings
from actonce.core.world import Cancel, World
from actonce.engine.handler.services import HandlerServices
from actonce.engine.idleness import Idleness
from actonce.engine.wiring import Parts
from actonce.features.cells.directory import Directory
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce_crdt import VERSION, CrdtError


class Engine(Parts):
    """A replica between `start` and `stop`."""

    def __init__(
        self,
        world: World,
        agent: Agent,
        name: str,
        recovered: Recovered,
        settings: Settings,
        *,
        new: bool,
        address: str,
        bootstrap_expect: int | None = None,
        traits: Traits = NO_TRAITS,
        roster: tuple[str, ...] = (),
        witness: bool = False,
        follow: bool = False,
        highest_version: int = VERSION,
        cell: str = "",
        per_cell_limits: bool = False,
        perform: Callable[[HandlerServices, Run], Cancel],
        on_failed: Callable[[ActonceError], None],
    ) -> None:
        """
        Args:
            recovered: what the journal holds.
            new: no mesh of this agent exists yet; ignored on a journal that a replica has acted on.
            address: where others can dial us, or "".
            bootstrap_expect: found a mesh with this many replicas, unless one exists: see `mesh/bootstrap.py`.
            traits: how we are preferred.
            roster: names that are to vote, added automatically: see `Electorate`.
            witness: only vote, handle no kind of task.
            follow: only hold the document: see `mesh/followers/dissemination.py`. Never settles, so never acts.
            highest_version: lower only in the simulator, to stand in for an older release.
            cell: the name of this mesh among the cells of its agent, if it is one.
            per_cell_limits: as a cell, use the whole of each quota.
            perform: runs a handler at the hands.
            on_failed: the replica cannot go on; it has stopped acting.
        """
        super().__init__(
            world=world,
            agent=agent,
            me=Member(name, recovered.incarnation, traits),
            recovered=recovered,
            settings=settings,
            new=new,
            bootstrap_expect=bootstrap_expect,
            address=address,
            roster=roster,
            witness=witness,
            follow=follow,
            highest_version=highest_version,
            cell=cell,
            per_cell_limits=per_cell_limits,
        )
        self.damage = recovered.damage
        """What the journal lost before this start, or an empty string."""
        self.begins = recovered.new
        """Whether no replica had acted on the journal before this start."""
        self._recovered = recovered
        self._on_failed = on_failed
        self._awake = False
        self._interrupt_at = math.inf
        self._wait_settled: list[Callable[[], None]] = []
        self._beats_at = world.now()
        self.idleness = Idleness(self)
        self.connect(perform=perform, wake=self.wake, end_idleness=self.idleness.end, fail=self.fail)

    def start(self, directory: Directory | None = None) -> None:
        """Recover from the journal and begin to tick. The transport is started by the caller, with `front`.

        Args:
            directory: as the founder of a cell has just read it.

        Raises:
            ActonceError: the journal's content does not pass the document's checks, or the directory refuses it.
        """
        if self.damage:
            self.note(f"{self.damage}: acts once it has read all from a replica that remembers")
        try:
            self.ledger.recover(self._recovered.updates)
            self.texts.recover(self._recovered.texts)
        except CrdtError as error:
            raise ReplicaFailed(f"the journal holds an update that is not valid: {error}") from error
        if self._reports_durability:
            self.gossip.tell_kept(self.ledger.state_vector())
        self.electorate.recovered()
        self.control.changed()
        self.voting.changed(list(self.ledger.tasks.resident))
        self.claims.changed(list(self.ledger.tasks.resident))
        self.cancellations.changed(self.claims.open)
        self.messages.changed(list(self.turns.resident))
        self.corrector.changed(self.ledger.tasks.resident)
        self.dormancy.recover()
        self.quotas.recover()
        self.due_schedules.recover()
        self.cell.changed()
        if self.cell.configured and self.begins and not self.follow:
            self.cell.founding.hold(self._recovered.journal_id)
            if directory is not None:
                self.cell.founding.judge(directory)
        self._recovered = Recovered(self._recovered.journal_id, self.me.incarnation, (), None, self._recovered.new)
        self._tick()

    def stop(self) -> None:
        """Stop acting for good, and say so. What is written still reaches the disk and the links."""
        self.gate.shut = True
        self.listeners.stop()
        self.poison.leaving(self.claims.sleepers.awake)
        self.quotas.part()
        if self.executor.idle:
            self.fenced.end()
        self.ledger.flush()
        self.ledger.when_durable(self.gossip.say_goodbye)

    def drain(
        self,
        idle: Callable[[], None],
        interrupt_after_s: float = math.inf,
        is_answering: Callable[[], bool] = lambda: False,
    ) -> None:
        """Take no new work, and call `idle` when what runs here has ended, no answer is being sent, and a peer holds
        our data. Others take over what waits, and what still runs after `interrupt_after_s`."""
        self._interrupt_at = self.world.now() + interrupt_after_s
        self.claims.enabled = False
        self.executor.leave()
        self.fenced.leave()
        self.autopilot.leave()
        # Others may claim once they hear of it; so they must have heard before of what we claimed.
        self.ledger.when_durable(self._announce_leaving)
        self._when_idle(idle, is_answering)

    def _announce_leaving(self) -> None:
        self.membership.leaving = True
        self.gossip.announce()

    def _when_idle(self, idle: Callable[[], None], is_answering: Callable[[], bool]) -> None:
        is_interrupted = self.world.now() >= self._interrupt_at
        if is_interrupted:
            for run in list(self.executor.running.values()):
                if not run.revoked and not self.outbox.is_sending(run):
                    self.executor.hand_on(run)
        is_idle = self.executor.idle and self.streams.idle and self.fenced.idle
        # Before the wait for answers, because their turns may need the permits.
        has_handed_over = is_idle and self.quotas.leave() and self.autopilot.may_exit()
        if has_handed_over and (is_interrupted or not is_answering()) and self.copies.may_exit():
            self.listeners.stop()  # not earlier: handlers may post by the client that a listener holds open
            self.ledger.when_durable(idle)
        else:
            self.poison.still_leaving(list(self.executor.running))
            self.world.call_later(self.settings.tick_s, lambda: self._when_idle(idle, is_answering))

    def when_settled(self, reply: Callable[[], None]) -> None:
        """Reply once this replica has synced with the mesh and may act."""
        self._wait_settled.append(reply)
        self.wake()

    def fail(self, error: ActonceError) -> None:
        """Stop acting on an error of our own."""
        self.gate.shut = True
        self.listeners.stop()
        self.quotas.close()
        self._on_failed(error)

    # Time

    def _tick(self) -> None:
        if self.gate.shut:
            return
        now = self.world.now()
        self.clock_vote.count()
        self.engine_stalls.tick()
        self.dissemination.tick()
        self.isolation.tick()
        self.watchdog.tick()
        self.idleness.tick(now, beats=now >= self._beats_at)
        reviews = not self.idleness.is_idle
        if reviews:
            self.membership.tick(now)
            self.availability.tick()
            self.versions.tick(in_contact=now < self.membership.act_until())
            self.admission.tick()
            self.departed.tick()
        else:
            self.membership.observe_clock(now)
        self.autopilot.tick()
        self.retirement.tick()
        self.electorate.tick()
        if reviews:
            self.voting.tick()
            self.minority.tick()
            if self.barrier.waits:
                self.keepers.tick(self.quorums)
        if now >= self._beats_at:
            self._beat(now)
        if reviews:
            self.archive_sync.tick()
        caught_up = self.dissemination.in_touch if self.follow else self.membership.settled is not None
        self.blobs.tick(caught_up=caught_up)
        if not self.follow:
            self.copies.tick()
        if reviews:
            self.quotas.tick()
            self.stalls.tick()
            self.outbox.tick()
        self.pauses.tick()
        self.streams.tick()
        self.stream_readers.tick()
        self.dormancy.tick()
        self.waits.tick()
        if reviews:
            self.passing.tick()
            self.throughput.tick()
            self.census.tick()
        if self.idleness.is_idle:
            self._pump_idle(now)
        else:
            self._pump()
        self.executor.slots.tick(self.membership.member_peers)
        self.shortage_log.tick(is_idle=not reviews)
        if now < self.gate.until and self.ledger.slots.owned:
            self.deletions.tick()
            self.expiry_notices.sample_once()
            self.replacements.tick()
            self.due_schedules.tick()
            self.deadlocks.tick()
            self.leftovers.tick(now)
            self.revoked_tokens.tick()
        if reviews:
            self.compactor.tick(
                acting=now < self.gate.until and self.claims.enabled, crowded=self.executor.slots.is_crowded
            )
        self.ledger.sweep_memory()
        self.purge.tick(caught_up=caught_up)
        self.world.call_later(self.settings.tick_s, self._tick)

    def _beat(self, now: float) -> None:
        self._beats_at = now + self.settings.heartbeat_s - self.settings.tick_s / 2
        self.engine_stalls.beat()
        if self.idleness.is_idle:
            self.gossip.repeat_beat()
            self.routes.beat()
            return
        self.gossip.beat()
        self.routes.beat()
        self.bootstrap.beat()
        self.close_outdated_links()

    def _beat_if_overdue(self) -> None:
        """While turns of the event loop outlast a tick, timers run only in every second one, and at its end."""
        now = self.world.now()
        if self.executor.slots.is_crowded and now >= self._beats_at + self.settings.tick_s:
            self._beat(now)

    def wake(self) -> None:
        """Something changed that may let us act: look in a later turn, once for all of this turn."""
        if not self.idleness.was_active:
            self.idleness.end()
        if not self._awake:
            self._awake = True
            self.world.call_soon(self._pump)

    def _pump_idle(self, now: float) -> None:
        """Run the parts of `_pump` that time alone can give work to."""
        self.gate.until = self.membership.act_until()
        if self.ledger.slots.cell or self.fenced.session is not None:
            self._pump()
        elif now < self.gate.until:
            self.scheduler.scan()
            self.merges.scan()

    def _pump(self) -> None:
        self._awake = False
        if self.ledger.slots.cell:
            self.cell.pump()
        if self.gate.shut or self.follow:
            return
        self._beat_if_overdue()
        self.gate.until = self.membership.act_until()
        self.erasures.confirm()  # before anything can start, since the last turn may have asked for an erasure
        self.erasures.queue.pump()
        has_texts = not (self.late_edits.updates or self.late_edits.sessions) or self.late_edits.catch_up()
        self.majority.tick()
        self.fenced.tick()
        self.executor.refresh("fenced")
        self.control.pump()
        self.corrector.pump()
        self.schedule_changes.queue.pump()
        if self.world.now() < self.gate.until:
            if not self.membership.vouches:
                self.membership.vouches = True
                self.gossip.announce()
            self.copies.joined()
            if self.ledger.slots.is_home:
                self.scheduler.scan()
                self.services.polls.scan()
            if self.ledger.slots.owned:  # a new cell only stores what it receives
                self.merges.scan()
                self.deletions.queue.pump()
                self.cancellations.pump()
                if has_texts:
                    self.claims.pump()
        if self.membership.settled_durably:
            self.listeners.begin()
            settled = self._wait_settled
            self._wait_settled = []
            for reply in settled:
                reply()
        self.barrier.pump()
        self.inbox.pump()
        if self.intake.unconfirmed:
            self.intake.confirm()
        self.intake.turns.pump(self.watchdog.refusal)
        self.confirmations.pump()
        self.ledger.batch.pump()
        if self.compactor.is_between_tasks:
            self.compactor.turn_between_tasks()
