"""Issues, applies and confirms an operator's control commands: drain, pause, stop, halt and resume.

`control_state.py` says what each command does. Its *target* is the agent, a task kind or a replica. A command is a
`Switch` entry with a *mode*, which is "run" for a resume. It is *in force* until a later one replaces it.

The entry reaches linked replicas at once and absent ones with their first sync, and it is on the disk of every replica
that obeys it. A returning replica reads it before acting, because it acts only after catching up with everything that
an active replica has read.

*Halt* is the emergency stop. A replica closes its gate as soon as it reads the command. It *confirms* with a `Shut`
entry once every effect that had passed its gate has ended or been cancelled. The command is acknowledged when every
member in play has confirmed.

Invariant: from that acknowledgement until a resume, no effect leaves any of those members. Nor does one leave a replica
that joins later, since it must first read what the members have read.

Not promised: anything about a replica across a partition, which keeps acting until it is reached. `Ordered.beyond`
names it. A sync function in a worker thread (`CallableSink`) cannot be stopped: once started, it counts as sent.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from actonce.core.archive import AWAITS_START
from actonce.core.control_commands import Ordered
from actonce.core.errors import NoSuchTarget, NotSettled, PayloadInvalid, WrongState
from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.model.agent import Agent
from actonce.model.run import Gate
from actonce.model.sources import POLLER
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.control_state import ActiveControls, Target, describe
from actonce.tasks.executor import Executor
from actonce.tasks.replication.acknowledgements import Acknowledgements
from actonce_crdt import AGENT, MODES, REASON_CHARS_MAX, ControlState, Shut, Switch, kind_target, replica_target

Reply = Callable[[Ordered], None]


@dataclass(slots=True)
class _Awaited:
    """A command that was issued here, and whose caller waits for the reply."""

    target: Target
    switch: Switch
    clock: int
    reply: Reply
    kept: bool = False
    """Whether it is on disk here, and read by one live peer if there is any."""


class Control:
    """Issues and applies control commands on one replica."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        agent: Agent,
        ledger: Ledger,
        membership: Membership,
        gate: Gate,
        executor: Executor,
        claims: Claims,
        acknowledgements: Acknowledgements,
        controls: ActiveControls,
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._settings = settings
        self._agent = agent
        self._ledger = ledger
        self._membership = membership
        self._gate = gate
        self._executor = executor
        self._claims = claims
        self._acknowledgements = acknowledgements
        self._tell_operator = tell_operator
        self.standing = controls
        """The commands in force."""
        self._me = membership.me.name
        self._cut_at: dict[Switch, float] = {}
        """Each "stop" command in force -> the time at which it cancels the runs that have not ended."""
        self._awaited: list[_Awaited] = []

    @property
    def _follows(self) -> bool:
        """Whether this replica is a follower, which only reads the mesh's entries."""
        return self._ledger.read_only

    # Issuing commands

    def issue(self, target: Target, mode: str, reason: object, reply: Reply) -> Switch:
        """Issue a command. `reply` comes once it is on disk here and read by one live peer, if there is any.

        For a `halt` it comes once every affected member in play has confirmed. That may be never; see `progress`.

        Raises:
            NoSuchTarget: no such kind or replica was ever known.
            PayloadInvalid: the mode or the reason is invalid.
            WrongState: an emergency stop of this target is in force; only "run" ends it.
            NotAMember: this replica is a follower.
            NotSettled: the replica or its disk is new and has not read earlier commands. Its command could
                reuse the number of one that all replicas have already confirmed.
        """
        if mode not in MODES:
            raise PayloadInvalid(f"there is no order {mode!r}; there are: {', '.join(MODES)}")
        if not isinstance(reason, str) or len(reason) > REASON_CHARS_MAX or not reason.isprintable():
            raise PayloadInvalid(f"a reason is printable text of at most {REASON_CHARS_MAX} characters")
        self._check(target)
        self._ledger.check_writes()
        if self._membership.settled is None and not self._membership.view.members:
            raise NotSettled(f"{self._me} has not read yet what was ordered before: order it elsewhere, or in a moment")
        state = self._ledger.state.controls.get(target.key, ControlState())
        if mode not in ("run", "halt") and any(earlier.mode == "halt" for earlier in state.in_force):
            raise WrongState(f"{target} is stopped at once, which only `actonce resume` ends: that comes first")
        stamp = self._ledger.stamp()
        switch = Switch(target.key, stamp, self._me, state.next_number, mode, state.known, reason)
        awaited = _Awaited(target, switch, self._ledger.write(switch), reply)
        self._awaited.append(awaited)
        self._acknowledgements.when_kept(awaited.clock, lambda: self._kept(awaited))
        return switch

    def _check(self, target: Target) -> None:
        """Raise unless the target is known. One that had a command before counts as known, so it can be resumed."""
        if target.kind is not None and target.replica is not None:
            raise PayloadInvalid("an order is for a kind or for a replica, not for both")
        for name in (target.kind, target.replica):
            if not isinstance(name, str | None):
                raise NoSuchTarget(f"{name!r} is not the name of a kind or a replica")
        if target.kind is not None and target.key not in self._ledger.state.controls:
            kinds = set(self._agent.tasks)
            for peer in self._membership.peers.values():
                kinds |= set(peer.metadata.kinds) if peer.metadata is not None else set()
            if target.kind not in kinds:
                known = ", ".join(sorted(kinds)) or "none"
                raise NoSuchTarget(f"no replica has a handler for {target.kind!r}; there are: {known}")
        if target.replica is not None and target.key not in self._ledger.state.controls:
            names = {self._me, *self._membership.peers, *self._ledger.document.logs()}
            if target.replica not in names:
                raise NoSuchTarget(f"no replica {target.replica!r} is known; there are: {', '.join(sorted(names))}")

    def _kept(self, awaited: _Awaited) -> None:
        awaited.kept = True
        self._answer()

    def _answer(self) -> None:
        """Reply for each command that is replicated and needs no further confirmation."""
        ready = [awaited for awaited in self._awaited if awaited.kept and not self._lacks_confirmations(awaited)]
        if ready:
            self._awaited = [awaited for awaited in self._awaited if awaited not in ready]
            for awaited in ready:
                awaited.reply(self.progress(awaited.switch, awaited.target))

    def _lacks_confirmations(self, awaited: _Awaited) -> bool:
        """Whether this is a halt that is still in force, and that some replica may have yet to confirm."""
        if awaited.switch.mode != "halt" or self._in_force(awaited.switch) is None:
            return False
        is_catching_up = self._membership.settled is None
        return is_catching_up or bool(self.progress(awaited.switch, awaited.target).missing)

    def _in_force(self, switch: Switch) -> Switch | None:
        """Return this command if it is in force, or else a reissue of it that is. None if somebody has undone it."""
        same_mode = [other for other in self._ledger.state.controls[switch.key].in_force if other.mode == switch.mode]
        return switch if switch in same_mode else next(iter(same_mode), None)

    def progress(self, switch: Switch, target: Target) -> Ordered:
        """The progress of a command, or of its reissue if there is one: replicas confirm the command in force."""
        state = self._ledger.state.controls[target.key]
        switch = self._in_force(switch) or switch
        confirmed = sorted({shut.author for shut in state.shuts if state.is_shut(shut.author, switch)})
        missing = tuple(self._missing(switch, target)) if switch.mode == "halt" else ()
        return Ordered(switch, tuple(confirmed), missing, self._beyond(target))

    def _concerned(self, target: Target) -> set[str]:
        """Name the replicas that must confirm a halt of this target, as far as we know."""
        if self._follows:
            return set()
        if target.replica is None:
            return {member.name for member in self._membership.in_play()}
        peer = self._membership.peers.get(target.replica)
        dead = peer is not None and not self._membership.only_silent(peer.member)
        left = peer is not None and peer.leaving and not peer.linked
        return set() if dead or left else {target.replica}

    def _missing(self, switch: Switch, target: Target) -> list[tuple[str, str]]:
        """List the name of each replica that has yet to confirm a halt, with the reason."""
        state = self._ledger.state.controls[target.key]
        names = (name for name in sorted(self._concerned(target)) if not state.is_shut(name, switch))
        return [(name, self._excuse(name)) for name in names]

    def _excuse(self, name: str) -> str:
        """Tell the operator why this replica has not confirmed yet."""
        if name == self._me:
            tasks = sorted({run.task for run in self._gate.passing()})
            return f"an effect is still under way: {', '.join(tasks)}" if tasks else "is about to confirm"
        peer = self._membership.peers.get(name)
        if peer is None or not peer.linked:
            return "cannot be reached now"
        client = self._ledger.client_id
        if peer.read.get(client, 0) < self._ledger.durable_clock:
            return "has not answered that it has read the order"
        return "has read the order; what had left its gate before is still under way"

    def _beyond(self, target: Target) -> tuple[str, ...]:
        """Name the affected replicas that fell silent. They may be dead, or still acting across a partition."""
        membership = self._membership
        inside = {member.name for member in membership.in_play()}
        names = {
            name
            for name, peer in membership.peers.items()
            if name not in inside and not peer.leaving and membership.only_silent(peer.member)
        }
        return tuple(sorted(names if target.replica is None else names & {target.replica}))

    # Applying commands

    def changed(self) -> None:
        """Apply new or recovered commands and confirmations. A halt closes the gate at once."""
        if self.standing.refresh(self._ledger.state.controls):
            halts = {switch.key for switch in self.standing.all if switch.mode == "halt"}
            self._gate.halted = bool(halts & {AGENT, replica_target(self._me)})
            self._gate.halted_kinds = frozenset(kind for kind in self._agent.tasks if kind_target(kind) in halts)
            stops = [switch for switch in self.standing.all if switch.mode == "stop"]
            now = self._world.now()
            self._cut_at = {stop: self._cut_at.get(stop, now + self._settings.drain_s) for stop in stops}
            for switch in self.standing.all:
                self._tell_operator(describe(switch))
            if not self.standing.all:
                self._tell_operator("no order is in force any more")
            self._claims.controls_changed()
        self.pump()

    def pause_for_disk(self, reason: str) -> None:
        """Keep tasks from starting for lack of disk space. An empty reason lets them start again."""
        self.standing.disk_pause = reason
        self._claims.controls_changed()

    @property
    def waits(self) -> bool:
        """Whether a command is in force, or a caller awaits confirmations."""
        return bool(self.standing.all or self._awaited)

    def pump(self) -> None:
        """Cancel the runs that must end, confirm halts, and reply to the callers that need not wait any longer."""
        if self.standing.all:
            self._cut()
            self._confirm()
        if self._awaited:
            self._answer()

    def _cut(self) -> None:
        """Cancel the runs that a command in force does not let go on."""
        now = self._world.now()
        this_replica = replica_target(self._me)
        for run in list(self._executor.running.values()):
            if run.revoked:
                continue
            kind = run.spec.kind
            # The task of a source never ends by itself, so any command that holds it back cancels it at once.
            is_held_source = kind in self.standing.sources and not self.standing.may_start(kind)
            causes = [switch for switch in self.standing.for_kind(kind) if is_held_source or self._is_cut(switch, now)]
            if any(switch.key == this_replica for switch in causes):
                self._claims.hand_over(run.task)  # other replicas may still run it
            elif causes:
                self._executor.interrupt(run)

    def _is_cut(self, switch: Switch, now: float) -> bool:
        """Whether this command cancels runs by now: a halt always does, and a "stop" once its time has come."""
        return switch.mode == "halt" or now >= self._cut_at.get(switch, now + 1)

    def _confirm(self) -> None:
        """Confirm each halt that applies to us, once no effect that it covers is under way."""
        if self._follows:
            return  # a follower runs nothing, and nobody awaits its confirmation
        targets_of_all_kinds = (AGENT, replica_target(self._me))
        sending_kinds = {kind_target(run.spec.kind) for run in self._gate.passing()}
        for switch in self.standing.all:
            state = self._ledger.state.controls[switch.key]
            covers_all_kinds = switch.key in targets_of_all_kinds
            halts_us = switch.mode == "halt" and (covers_all_kinds or switch.key.startswith("kind:"))
            under_way = sending_kinds if covers_all_kinds else sending_kinds & {switch.key}
            if halts_us and not under_way and not state.is_shut(self._me, switch):
                self._ledger.write(Shut(switch.key, self._ledger.stamp(), self._me, state.known))

    def open_tasks(self, target: Target) -> int:
        """Count the tasks that a drain of this kind, or of the agent, still has to finish.

        Those are its open tasks, except for polls and for tasks that only wait.
        """
        sleepers = self._claims.sleepers
        counts = sleepers.awake_kinds.items()
        awake = sum(count for kind, count in counts if target.kind in (None, kind) and not kind.startswith(POLLER))
        return awake + self._ledger.dormant.awaiting(AWAITS_START, target.kind)

    def awake_tasks(self) -> list[str]:
        """The tasks that a drain of a replica may have to finish."""
        return list(self._claims.sleepers.awake)

    def holds(self, replica: str, task: str) -> bool:
        """Whether a drain of this replica still has to finish the task."""
        if task not in self._claims.sleepers.awake:
            return False
        held: frozenset[Member] = self._claims.holders(self._ledger.tasks.resident[task])
        return any(member.name == replica for member in held)
