"""The voter's side of the `majority` guard: which claimant is granted each epoch of a task.

A voter grants an epoch to one claimant, and never one below an epoch it knows another claimant was granted. It grants a
higher epoch only when the holder of a lower one has certainly stopped: it released the claim, its process is proven
dead, or this voter has read no heartbeat from it for a lease. A lease is longer than the contact window during which
the holder may rely on a reply (`settings`), so the holder stops first. Leases follow Gray and Cheriton 1989; clocks
need a bounded rate, not the correct time.

A conversation is guarded like one task: a turn is granted only when the holders of all its other unfinished turns have
stopped in the same way.

Grants are in the voter's log and survive its process. Heartbeat times do not, so a voter that restarted or adopted a
new roster first waits for one lease.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from actonce.core import invariants
from actonce.core.invariants import Invariant
from actonce.core.ownership import Member
from actonce.core.settings import PRESETS
from actonce.core.world import World
from actonce.guards.electorate import Electorate
from actonce.guards.turn_grants import TurnGrants
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger
from actonce_crdt import Grant, TaskState
from actonce_crdt.task import voter_of

UNKNOWN_WINDOW_S = max(preset.contact_window_s for preset in PRESETS.values())
"""The contact window that a voter assumes for a holder which it has not met since its own start.

That holder may have another preset than ours, and may still rely on an answer of our earlier process or of the voter
whose place we have taken.
"""


class Voting:
    """Grants of one replica."""

    def __init__(
        self,
        world: World,
        ledger: Ledger,
        membership: Membership,
        electorate: Electorate,
        *,
        is_guarded: Callable[[str], bool],
    ) -> None:
        """
        Args:
            is_guarded: whether tasks of this kind need grants.
        """
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._electorate = electorate
        self._is_guarded = is_guarded
        self._started = world.now()
        self.refused: dict[str, str] = {}
        """Tasks with a request that we have not granted, and why."""
        self._open: dict[str, None] = {}
        self._seen = (0, frozenset[tuple[str, str]]())
        self.writing: dict[str, int] = {}
        """Tasks whose grant of ours is perhaps not on disk, with the clock that must be durable."""
        self._muted: dict[Member, int] = {}
        self._turns = TurnGrants(ledger=ledger, me=electorate.me)

    def mutes(self, member: Member) -> bool:
        """Whether heartbeats from this member must go unanswered for now.

        We granted its task to another claimant after a lease of silence, and that grant is not yet durable. A reply
        that does not reflect the grant would let the member go on acting.
        """
        clock = self._muted.get(member)
        if clock is not None and self._ledger.durable_clock >= clock:
            del self._muted[member]
        return member in self._muted

    def changed(self, tasks: Collection[str]) -> None:
        """Handle new local or remote entries for these tasks."""
        if self._electorate.version is not None:
            self._turns.changed(tasks)
        states = self._ledger.tasks.resident
        for task in tasks:
            state = states.get(task)
            if state is not None:
                self._scan_task(task, state)
            elif task in self._open:  # forgotten
                for known in (self._open, self.refused, self.writing):
                    known.pop(task, None)

    def tasks_among(self, keys: list[str]) -> list[str]:
        """The keys of `Ledger.progressed` that belong to grants."""
        states = self._ledger.tasks.resident
        return [key for key in keys if key in states]

    def agreed(self, turns: Collection[str]) -> None:
        """As `changed`, for turns whose only news is a grant for their standing claim. That adds no request."""
        if self._electorate.version is not None:
            self._turns.changed(turns)

    def tick(self) -> None:
        """Time passed, or the roster changed."""
        version = self._electorate.version
        seen = (version.number if version is not None else 0, self._electorate.closed)
        votes = self._electorate.votes
        if seen != self._seen or (votes and not self._was_voting):
            self._seen = seen
            self.changed(list(self._open))
        self._was_voting = votes
        if self.refused:
            self.changed(list(self.refused))

    _was_voting = False

    def _scan_task(self, task: str, state: TaskState) -> None:
        self.refused.pop(task, None)
        if state.done is not None:
            self._open.pop(task, None)
            self.writing.pop(task, None)
        elif state.claim is None and not state.grants:
            return  # nobody asks for it yet, so a new roster need not go through a long queue of such tasks
        elif state.task is not None and self._is_guarded(state.task.kind):
            self._open[task] = None
            if self._electorate.votes:
                self._vote(task, state)

    def _vote(self, task: str, state: TaskState) -> None:
        version = self._electorate.version
        assert version is not None
        mine = None
        for grant in state.grants:
            if voter_of(grant) == self._electorate.me and grant.roster == version.number:
                mine = (grant.epoch, grant.claimant, grant.incarnation)
        for epoch, name, incarnation in sorted(requests(state), reverse=True):
            if mine == (epoch, name, incarnation):
                return
            member = Member(name, incarnation)
            refusal = self._refusal(state, epoch, member)
            if refusal is None:
                self._grant(task, state, epoch, member, version.number)
                return
            self.refused.setdefault(task, refusal)

    def _grant(self, task: str, state: TaskState, epoch: int, member: Member, version: int) -> None:
        known = [(state, grant) for grant in state.grants] + self._turns.rivals(state)
        others = [(granted, grant) for granted, grant in known if holder(grant) != member]
        if others:
            self._assert_may_grant(task, epoch, others)
        name, journal = self._electorate.me
        over = max([self._turns.previous_epoch(state, member), *(grant.epoch for _, grant in others)])
        for grant in state.grants:  # this grant replaces one under which the claimant may not have caught up
            if state.waiting is None or state.waiting.epoch < grant.epoch:
                over = max(over, grant.over)
        stamp = self._ledger.stamp()
        self.refused.pop(task, None)
        clock = self._ledger.clock_after_write
        self.writing[task] = clock
        for granted, grant in others:
            other = holder(grant)
            if other not in self._membership.proved and not released(granted, other, grant.epoch):
                self._muted[other] = clock
        self._ledger.write(
            Grant(
                key=task,
                stamp=stamp,
                author=name,
                epoch=epoch,
                claimant=member.name,
                incarnation=member.incarnation,
                journal=journal,
                roster=version,
                over=over,
            )
        )

    def _assert_may_grant(self, task: str, epoch: int, others: list[tuple[TaskState, Grant]]) -> None:
        """Assert the voter's two invariants. `others` are the grants of the task and its rivals to other claimants."""
        for granted, grant in others:
            other = holder(grant)
            # If we granted an epoch to a second claimant, two majorities could form.
            if grant.key == task and grant.epoch >= epoch:
                evidence = f"epoch {epoch} of {task!r} would be granted, and {other.name} has epoch {grant.epoch}"
                invariants.violated(Invariant.ONE_CLAIMANT, evidence)
            has_stopped = other in self._membership.proved or released(granted, other, grant.epoch)
            if not has_stopped and self._relies_on_our_answer(other):
                evidence = f"{task!r} would be granted while {other.name} may still act on {grant.key!r}"
                invariants.violated(Invariant.HOLDER_STOPS_FIRST, evidence)

    def _relies_on_our_answer(self, other: Member) -> bool:
        """Whether this process's contact window may still be open, by the last heartbeat that we have read from it."""
        me = self._membership.me
        if other.name == me.name:
            return other == me
        peer = self._membership.peers.get(other.name)
        if peer is None or peer.member != other or peer.metadata is None:
            return False
        return self._world.now() < peer.beat_at + peer.metadata.contact_window_s

    def _refusal(self, state: TaskState, epoch: int, member: Member) -> str | None:
        """Why this request is not granted now; None when it is."""
        if released(state, member, epoch):
            return f"{member.name} gave epoch {epoch} up"
        for grant in state.grants:
            other = holder(grant)
            if other == member:
                continue
            if grant.epoch >= epoch:
                return f"{grant.author} granted epoch {grant.epoch} to {other.name}"
            why = self._protection(state, other, grant.epoch)
            if why is not None:
                return why
        for rival, grant in self._turns.rivals(state):
            why = self._protection(rival, holder(grant), grant.epoch)
            if why is not None:
                return f"{grant.key} of its conversation is not over: {why}"
        return None

    def _protection(self, state: TaskState, other: Member, epoch: int) -> str | None:
        """Why this holder of a lower epoch may still act; None when it surely does not."""
        me = self._membership.me
        if released(state, other, epoch) or other in self._membership.proved:
            return None
        if other == me:
            return f"{other.name} holds epoch {epoch}"
        if other.name == me.name:
            return None  # an earlier process of ours
        left_s = self._lease_ends(other) - self._world.now()
        return f"the lease of {other.name} on epoch {epoch} ends in {left_s:.1f} s" if left_s > 0 else None

    def _lease_ends(self, other: Member) -> float:
        peer = self._membership.peers.get(other.name)
        since = max(self._started, self._electorate.adopted_at)
        window = UNKNOWN_WINDOW_S
        if peer is not None and peer.member == other:
            since = max(since, peer.beat_at)
            if peer.metadata is not None:
                window = peer.metadata.contact_window_s
        settings = self._membership.settings
        announced_s = window * (1 + settings.clock_rate_error_max) + settings.tick_s
        return since + max(self._electorate.lease_s, announced_s)


def requests(state: TaskState) -> set[tuple[int, str, int]]:
    """Who asks, as epoch, name and incarnation: the winning claim, and whoever was granted something by anybody, since
    the task was last reopened."""
    void = void_epoch(state)
    found = {(grant.epoch, grant.claimant, grant.incarnation) for grant in state.grants if grant.epoch > void}
    if (claim := state.standing) is not None:
        found.add((claim.epoch, *claim.claimant))
    return found


def void_epoch(state: TaskState) -> int:
    """The epoch up to which a retry, or the unloading of the task, has voided claims and grants, or 0."""
    retried = state.reopen.epoch if state.reopen is not None else 0
    suspended = state.suspended if state.waiting is not None else None
    return retried if suspended is None else max(retried, suspended.epoch)


def holder(grant: Grant) -> Member:
    """Who was granted."""
    return Member(grant.claimant, grant.incarnation)


def released(state: TaskState, member: Member, epoch: int) -> bool:
    """Whether this member gave up its claims up to this epoch."""
    if not state.releases:
        return False
    given = (r for r in state.releases if r.author == member.name and r.incarnation == member.incarnation)
    return any(release.epoch >= epoch for release in given)
