"""The holder's side of the `majority` guard: a claim needs a majority's grants, and acts while a majority responds.

A claim is *decided* when a majority of the known roster version has durably granted it under that version. If any of
those voters had granted an earlier epoch to another claimant, we first read everything that a majority has read since,
because the previous holder stored each intent on a majority before sending it.

An effect passes the gate while a majority of voters have answered heartbeats sent less than a contact window ago, and
we have read everything they had read when they answered. Only voters that granted this claim and are not bound to a
later roster count.

A sink's `publish_timeout_s` plays no part; it is usually longer than any contact window. An effect that passed the gate
in time but arrives late is in doubt: the next holder knows its intent, and trusts an "absent" from the sink only after
that timeout.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from actonce.core.events import Event
from actonce.core.ownership import Member
from actonce.core.world import World
from actonce.guards.electorate import Electorate
from actonce.guards.guard import Granted
from actonce.guards.roster import Version, Voter
from actonce.guards.voting import Voting, holder, released, void_epoch
from actonce.mesh.membership import Membership
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce_crdt import Claim, Grant, Release, TaskState


class Majority:
    """The guard "majority" of one replica. Implements `actonce.guards.guard.Guard`."""

    def __init__(
        self,
        world: World,
        ledger: Ledger,
        membership: Membership,
        electorate: Electorate,
        voting: Voting,
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._electorate = electorate
        self._voting = voting
        self.granted: Granted = Event()
        self._asked: dict[str, tuple[int, float]] = {}
        """Our undecided claims: task -> (epoch, since)."""
        self._reading: dict[str, tuple[int, float]] = {}
        """Decided, but we have not read all that the voters have read: task -> epoch, since when."""
        self._held: dict[str, tuple[int, float]] = {}
        """Granted: task -> epoch, since when."""
        self._uncontested: dict[str, TaskState] = {}
        """Granted, with no rival in this state of the task. Only a new entry can end such a claim."""
        self.observed: Event[[str, str, int]] = Event()
        """Told what becomes of our claims: ("asked" | "decided" | "lost", task, epoch)."""

    # The guard

    def may_ask(self) -> bool:
        return self._electorate.has_majority

    def is_cut_off(self) -> bool:
        return not self._electorate.is_majority(self._membership.required() | {self._membership.me})

    def ask(self, task: str, epoch: int) -> None:
        self._release_before(task, epoch)
        self._forget(task)
        self._asked[task] = (epoch, self._world.now())
        self.observed.emit("asked", task, epoch)
        self._advance_claim(task)

    def asking(self) -> int:
        return len(self._asked) + len(self._reading) if self.may_ask() else 0

    def claimants(self, state: TaskState) -> frozenset[Member]:
        found = set()
        decided = self.decided(state)
        if decided is not None:
            found.add(decided)
        if state.standing is not None:
            found.add((Member(*state.standing.claimant), state.standing.epoch))
        return frozenset(member for member, epoch in found if not released(state, member, epoch))

    def holds(self, task: str, state: TaskState, epoch: int) -> bool:
        return not self._is_lost(state, epoch)

    def begun(self, state: TaskState, claim: Claim) -> bool:
        """Whether any grant for the claim is known. An unread grant only means that one death goes uncounted."""
        asked = (claim.epoch, Member(*claim.claimant))
        return any((grant.epoch, holder(grant)) == asked for grant in state.grants)

    def until(self, run: Run) -> float:
        version = self._electorate.version
        state = self._ledger.tasks.resident.get(run.task)
        if version is None or state is None:
            return -math.inf
        return self._contact(state, version, run.epoch) + self._window_s

    def kept(self, run: Run, clock: int, others: Mapping[int, int]) -> bool:
        version = self._electorate.version
        if version is None:
            return False
        return self._count_kept(version, clock, others) >= version.majority

    def unknown_since(self, run: Run) -> float | None:
        return None  # see `_reading`

    def leaving(self, run: Run) -> None:
        """Nothing to record: the next holder learns of the effect from its intent."""

    def ended(self, task: str, epoch: int) -> None:
        self._release(task, epoch)

    # Progress

    def changed(self, tasks: list[str]) -> None:
        """Handle new local or remote entries for these tasks."""
        states = self._ledger.tasks.resident
        for task in tasks:
            if task in self._asked or task in self._reading:
                self._advance_claim(task)
            elif task in states:
                self._release_void(task)

    @property
    def waits(self) -> bool:
        """A claim waits for voters."""
        return bool(self._asked or self._reading)

    def tick(self) -> None:
        """Time passed, a peer answered, or the disk did."""
        states = self._ledger.tasks.resident
        for task in [*self._asked, *self._reading, *self._held]:
            if task not in self._uncontested or self._uncontested[task] is not states.get(task):
                self._advance_claim(task)

    def decided(self, state: TaskState) -> tuple[Member, int] | None:
        """Who holds the task by a majority of the roster that we know, with its epoch: the highest there is."""
        version = self._electorate.version
        if version is None or not state.grants:
            return None
        void = void_epoch(state)
        granted = {(grant.epoch, holder(grant)) for grant in state.grants if grant.epoch > void}
        for epoch, member in sorted(granted, reverse=True):
            if len(self._grantors(state, version, epoch, member)) >= version.majority:
                return member, epoch
        return None

    def _advance_claim(self, task: str) -> None:
        state = self._ledger.task(task)
        epoch, since = self._asked.get(task) or self._reading.get(task) or self._held[task]
        version = self._electorate.version
        if state.done is not None or state.task is None:
            self._forget(task)
        elif self._is_lost(state, epoch) or self._is_stuck(state, epoch, since):
            self._forget(task)
            self.observed.emit("lost", task, epoch)
            self._release(task, epoch)
        elif version is not None and task not in self._held:
            grants = self._grants(state, version, epoch, self._membership.me)
            if task in self._asked and len(grants) >= version.majority:
                del self._asked[task]
                self._reading[task] = (epoch, self._world.now())
                self.observed.emit("decided", task, epoch)
            if task in self._reading and len(grants) >= version.majority and self._has_read(task, version, grants):
                del self._reading[task]
                self._held[task] = (epoch, self._world.now())
                self.granted.emit(task, epoch, epoch)
        elif task in self._held and not self._has_rival(state, epoch):
            self._uncontested[task] = state

    def _forget(self, task: str) -> None:
        self._asked.pop(task, None)
        self._reading.pop(task, None)
        self._held.pop(task, None)
        self._uncontested.pop(task, None)

    def _is_lost(self, state: TaskState, epoch: int) -> bool:
        """Whether this epoch is over: a higher one was granted to another claimant, the task was retried, or we
        released it.
        """
        me = self._membership.me
        higher = any(grant.epoch > epoch and holder(grant) != me for grant in state.grants)
        return higher or epoch <= void_epoch(state) or released(state, me, epoch)

    def _is_stuck(self, state: TaskState, epoch: int, since: float) -> bool:
        """Whether the vote is split: no majority has vouched for this epoch for a lease, and a rival has a grant in it.

        Other voters cannot break the tie, because a voter that knows of a rival's grant in the same epoch gives none.
        """
        version = self._electorate.version
        if version is None or not self._has_rival(state, epoch):
            return False
        since = max(since, self._electorate.adopted_at, self._contact(state, version, epoch))
        return self._world.now() - since >= self._electorate.lease_s

    def _has_rival(self, state: TaskState, epoch: int) -> bool:
        return any(grant.epoch == epoch and holder(grant) != self._membership.me for grant in state.grants)

    def _has_read(self, task: str, version: Version, grants: list[Grant]) -> bool:
        """Whether nothing that an earlier holder did can be unknown to us."""
        if all(grant.over == 0 for grant in grants):
            return True
        _, since = self._reading[task]
        return self._kth_contact(version, frozenset(grant.voter for grant in grants) - self._electorate.closed) > since

    def _release_void(self, task: str) -> None:
        """Release grants that a retry has voided, or that are left over from a forgotten task with the same key.

        Without an explicit release, voters would wait for a lease that we renew for as long as we live. Our handler, if
        there was one, is already revoked.
        """
        state = self._ledger.tasks.resident.get(task)
        if state is not None and state.grants:
            me = self._membership.me
            claim = state.standing
            void = void_epoch(state)
            claimed = task in self._held or (claim is not None and Member(*claim.claimant) == me)
            asked = state.task.stamp if state.task is not None and state.done is None and not claimed else 0
            ours = [one.epoch for one in state.grants if holder(one) == me and (one.epoch <= void or one.stamp < asked)]
            if ours:
                self._release(task, max(ours))

    def _release_before(self, task: str, epoch: int) -> None:
        """Release our grants of earlier epochs before a new request.

        Otherwise two claimants that each hold one voter's grant would block each other for as long as they live.
        """
        me = self._membership.me
        grants = self._ledger.tasks.resident[task].grants
        ours = [grant.epoch for grant in grants if holder(grant) == me and grant.epoch < epoch]
        if ours:
            self._release(task, max(ours))

    def _release(self, task: str, epoch: int) -> None:
        me = self._membership.me
        if released(self._ledger.tasks.resident[task], me, epoch):
            return
        self._ledger.write(Release(task, self._ledger.stamp(), me.name, epoch, me.incarnation))

    # Counting

    @property
    def _window_s(self) -> float:
        return self._membership.settings.contact_window_s

    def _grants(self, state: TaskState, version: Version, epoch: int, member: Member) -> list[Grant]:
        """Grants of voters of this version, under this version; of our own only what is on disk."""
        return [
            grant
            for grant in state.grants
            if (grant.epoch, grant.roster) == (epoch, version.number)
            and holder(grant) == member
            and grant.voter in version.voters
            and (grant.voter != self._electorate.me or self._is_durable(grant.key))
        ]

    def _grantors(self, state: TaskState, version: Version, epoch: int, member: Member) -> frozenset[Voter]:
        return frozenset(grant.voter for grant in self._grants(state, version, epoch, member))

    def _is_durable(self, task: str) -> bool:
        return self._ledger.durable_clock >= self._voting.writing.get(task, 0)

    def _contact(self, state: TaskState, version: Version, epoch: int) -> float:
        """Contact with a majority that granted us this epoch."""
        granted = self._grantors(state, version, epoch, self._membership.me)
        return self._kth_contact(version, granted - self._electorate.closed)

    def _kth_contact(self, version: Version, voters: frozenset[Voter]) -> float:
        """The latest time at which a majority of the roster, from `voters`, was in contact; minus infinity if never."""
        contacts = sorted((self._electorate.contact(voter) for voter in voters), reverse=True)
        return contacts[version.majority - 1] if len(contacts) >= version.majority else -math.inf

    def _count_kept(self, version: Version, clock: int, others: Mapping[int, int]) -> int:
        count = 0
        for voter in version.voters:
            if voter in self._electorate.closed:
                continue
            if voter == self._electorate.me:
                count += self._ledger.durable_clock >= clock
            else:
                peer = self._electorate.peer(voter)
                count += peer is not None and peer.kept >= clock and peer.covers(others)
        return count
