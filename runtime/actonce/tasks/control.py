"""The engine side of control commands for the agent, a task kind or a replica: issue, apply and confirm.

A command is a document entry (see `actonce_crdt.control`). It reaches linked replicas at once and absent ones with
their first sync, and it is on the disk of every replica that obeys it. A returning replica reads it before acting,
because it acts only after catching up with everything that an active replica has read.

*Halt* is the emergency stop. The gate closes in the same turn in which the command is read. A replica *confirms*, with
an entry of its own, once every effect that had passed its gate has ended or been cancelled. The command is acknowledged
when every member in play has confirmed. From then until a resume, no effect leaves any of them, nor any replica that
joins later, since it must first read what the members have read.

Not promised: anything about a replica across a partition, which keeps acting until it is reached; `beyond` names it. A
sync function in a worker thread (`CallableSink`) cannot be stopped: once started, it counts as sent.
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
from actonce.tasks.intake.inbox import Inbox
from actonce_crdt import AGENT, MODES, REASON_CHARS_MAX, ControlState, Shut, Switch, kind_target, replica_target

Reply = Callable[[Ordered], None]


@dataclass(slots=True)
class _Awaited:
    target: Target
    switch: Switch
    clock: int
    reply: Reply
    kept: bool = False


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
        inbox: Inbox,
        controls: ActiveControls,
        note: Callable[[str], None],
    ) -> None:
        self._world = world
        self._settings = settings
        self._agent = agent
        self._ledger = ledger
        self._membership = membership
        self._gate = gate
        self._executor = executor
        self._claims = claims
        self._inbox = inbox
        self._note = note
        self.standing = controls
        self._me = membership.me.name
        self._cut_at: dict[Switch, float] = {}
        """Stops in force -> when what runs is cancelled."""
        self._awaited: list[_Awaited] = []

    @property
    def _follows(self) -> bool:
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
        if mode not in ("run", "halt") and any(one.mode == "halt" for one in state.in_force):
            raise WrongState(f"{target} is stopped at once, which only `actonce resume` ends: that comes first")
        stamp = self._ledger.stamp()
        switch = Switch(target.key, stamp, self._me, state.next_number, mode, state.known, reason)
        awaited = _Awaited(target, switch, self._ledger.write(switch), reply)
        self._awaited.append(awaited)
        self._inbox.when_kept(awaited.clock, lambda: self._kept(awaited))
        return switch

    def _check(self, target: Target) -> None:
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
        """Reply to those who wait, as far as they need not wait any more."""
        ready = [one for one in self._awaited if one.kept and not self._is_open(one)]
        if ready:
            self._awaited = [one for one in self._awaited if one not in ready]
            for one in ready:
                one.reply(self.progress(one.switch, one.target))

    def _is_open(self, one: _Awaited) -> bool:
        if one.switch.mode != "halt" or self._stands(one.switch) is None:  # somebody has undone it meanwhile
            return False
        return self._membership.settled is None or bool(self.progress(one.switch, one.target).missing)

    def _stands(self, switch: Switch) -> Switch | None:
        """This command or a later reissue of it; None if neither is in force."""
        same = [one for one in self._ledger.state.controls[switch.key].in_force if one.mode == switch.mode]
        return switch if switch in same else next(iter(same), None)

    def progress(self, switch: Switch, target: Target) -> Ordered:
        """The progress of a command, or of its reissue if there is one: replicas confirm the command in force."""
        state = self._ledger.state.controls[target.key]
        switch = self._stands(switch) or switch
        names = sorted({shut.author for shut in state.shuts if state.is_shut(shut.author, switch)})
        missing = tuple(self._missing(switch, target)) if switch.mode == "halt" else ()
        return Ordered(switch, tuple(names), missing, self._beyond(target))

    def _concerned(self, target: Target) -> set[str]:
        """Who has to confirm, as far as we know."""
        if self._follows:
            return set()
        if target.replica is None:
            return {member.name for member in self._membership.in_play()}
        peer = self._membership.peers.get(target.replica)
        dead = peer is not None and not self._membership.only_silent(peer.member)
        left = peer is not None and peer.leaving and not peer.linked
        return set() if dead or left else {target.replica}

    def _missing(self, switch: Switch, target: Target) -> list[tuple[str, str]]:
        state = self._ledger.state.controls[target.key]
        names = (name for name in sorted(self._concerned(target)) if not state.is_shut(name, switch))
        return [(name, self._excuse(name)) for name in names]

    def _excuse(self, name: str) -> str:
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
        """The affected replicas that may or may not still be acting."""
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
            self._cut_at = {one: self._cut_at.get(one, now + self._settings.drain_s) for one in stops}
            for switch in self.standing.all:
                self._note(describe(switch))
            if not self.standing.all:
                self._note("no order is in force any more")
            self._claims.controls_changed()
        self.pump()

    def pause_for_disk(self, reason: str) -> None:
        """Start no task, for this reason; an empty one ends the pause."""
        self.standing.disk_pause = reason
        self._claims.controls_changed()

    @property
    def waits(self) -> bool:
        """Whether a command is in force, or a caller awaits confirmations."""
        return bool(self.standing.all or self._awaited)

    def pump(self) -> None:
        """Time has passed, effects have ended, others have confirmed."""
        if self.standing.all:
            self._cut()
            self._confirm()
        if self._awaited:
            self._answer()

    def _cut(self) -> None:
        """Cancel what may not go on."""
        now = self._world.now()
        mine = replica_target(self._me)
        for run in list(self._executor.running.values()):
            if run.revoked:
                continue
            at_once = run.spec.kind in self.standing.sources and not self.standing.may_start(run.spec.kind)
            over = [one for one in self.standing.for_kind(run.spec.kind) if at_once or self._is_cut(one, now)]
            if any(one.key == mine for one in over):
                self._claims.hand_over(run.task)
            elif over:
                self._executor.interrupt(run)

    def _is_cut(self, switch: Switch, now: float) -> bool:
        return switch.mode == "halt" or now >= self._cut_at.get(switch, now + 1)

    def _confirm(self) -> None:
        if self._follows:
            return  # a follower runs nothing, and nobody awaits its confirmation
        everything = (AGENT, replica_target(self._me))
        passing = {kind_target(run.spec.kind) for run in self._gate.passing()}
        for switch in self.standing.all:
            state = self._ledger.state.controls[switch.key]
            concerned = switch.mode == "halt" and (switch.key in everything or switch.key.startswith("kind:"))
            under_way = passing if switch.key in everything else passing & {switch.key}
            if concerned and not under_way and not state.is_shut(self._me, switch):
                self._ledger.write(Shut(switch.key, self._ledger.stamp(), self._me, state.known))

    def open_tasks(self, target: Target) -> int:
        """What a drain still has to do: the target's open tasks, except sleepers. Of a replica: what runs on it."""
        sleepers = self._claims.sleepers
        if target.replica is not None:
            return sum(self._holds(target.replica, task) for task in sleepers.awake)
        counts = sleepers.awake_kinds.items()
        awake = sum(count for kind, count in counts if target.kind in (None, kind) and not kind.startswith(POLLER))
        return awake + self._ledger.dormant.awaiting(AWAITS_START, target.kind)

    def _holds(self, replica: str, task: str) -> bool:
        held: frozenset[Member] = self._claims.holders(self._ledger.tasks.resident[task])
        return any(member.name == replica for member in held)
