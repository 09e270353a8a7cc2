"""Enforces `concurrency=` across the mesh, for example "at most two exports for each customer at a time".

The tasks of one kind and concurrency key form a *group*. One replica owns the group, as it would own a task. It writes
a `Ticket` entry for the next queued task while fewer tasks than the limit are *active*, which means that a replica in
play has claimed them or has issued them a ticket. A task's own owner claims it only with a ticket, and that claim uses
the ticket up.

Tasks keep their own owners, so a fault here can exceed a limit, but never run a task twice.
`runtime/docs/internals/ownership.md` argues why a new owner of a group counts correctly.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from actonce.core.ownership import Member
from actonce.core.world import World, nothing
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.model.agent import TaskSpec
from actonce.storage.ledger import Ledger
from actonce.tasks.readiness import Readiness, failed_before, waits
from actonce_crdt import PRIORITY_MAX, TaskState, Ticket

TICKETS_PER_PUMP = 256
RESUMED = PRIORITY_MAX + 1
"""The priority of a task that has run before. It gets a ticket ahead of all tasks that have not."""


@dataclass(slots=True)
class _Group:
    kind: str
    queued: Readiness
    active: set[str] = field(default_factory=set)


def group_in(state: TaskState) -> str:
    """The id of a task's group, or ""."""
    return state.policy.group if state.policy is not None else ""


class ConcurrencyGroups:
    """The groups that have active or queued tasks, as one replica sees them."""

    def __init__(
        self, *, world: World, ledger: Ledger, membership: Membership, guards: Guards, kinds: Mapping[str, TaskSpec]
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._guards = guards
        self._kinds = kinds
        self._groups: dict[str, _Group] = {}
        self._group_of: dict[str, str] = {}
        self._dirty: dict[str, None] = {}
        """The groups that `pump` must look at, because they may be able to issue a ticket."""
        self._unusable: dict[str, None] = {}
        """Turns that have a ticket, but now wait behind another turn of their conversation, which may need it."""

    def update(self, task: str, state: TaskState, *, is_asleep: bool, is_behind: bool) -> bool:
        """Classify an open task. Returns whether a limit keeps it from being claimed."""
        if not group_in(state):
            self.drop(task)
            return False
        assert state.task is not None
        kind = state.task.kind
        in_play = self._membership.in_play()
        is_claimed = not is_behind and bool(self._guards.of(kind).claimants(state) & in_play)
        has_ticket = _has_ticket(state, in_play)
        is_due = not (is_asleep or is_behind) and self._needs_handler_now(state)
        if not (is_claimed or has_ticket or is_due):
            self.drop(task)
            return False
        group = self._join(task, group_in(state), kind)
        if is_claimed or has_ticket:
            group.queued.discard(task)
            group.active.add(task)
        else:
            group.active.discard(task)
            group.queued.put(task, state.task.priority if state.claim is None else RESUMED)
        if has_ticket and is_behind:
            self._unusable[task] = None
        else:
            self._unusable.pop(task, None)
        # To start, the issuer must be in our view and not merely in play: the ticket of a dead issuer may arrive after
        # its successor has counted without it.
        may_start = is_claimed or _has_ticket(state, self._membership.view.members)
        return is_due and not may_start and self._limit(kind) < math.inf

    def _needs_handler_now(self, state: TaskState) -> bool:
        """Whether a task is due and would run its handler. A cancelled or doomed one needs no ticket."""
        assert state.task is not None
        is_doomed = state.cancel is not None or failed_before(state.task, self._ledger.task) is not None
        return not is_doomed and waits(state, self._ledger.task, self._world.wall() * 1000) is None

    def _join(self, task: str, name: str, kind: str) -> _Group:
        """Put a task into the group of this name, which is created if necessary."""
        if self._group_of.get(task, name) != name:
            self.drop(task)
        if name not in self._groups:
            self._groups[name] = _Group(kind, Readiness(self._world, nothing))
        self._group_of[task] = name
        self._dirty[name] = None
        return self._groups[name]

    def drop(self, task: str) -> None:
        """Forget a task that is neither active nor queued."""
        name = self._group_of.pop(task, None)
        if name is None:
            return
        self._unusable.pop(task, None)
        group = self._groups[name]
        group.active.discard(task)
        group.queued.discard(task)
        if group.active or group.queued:
            self._dirty[name] = None
        else:
            del self._groups[name]
            self._dirty.pop(name, None)

    def blockers(self, task: str) -> list[str]:
        """The active tasks of its group, if this one waits until one of them ends."""
        name = self.awaited_by(task)
        return self.holders(name)[0] if name else []

    def awaited_by(self, task: str) -> str:
        """The id of a task's group, if the task waits because the group is full. Otherwise ""."""
        if not self.lacks_ticket(task):
            return ""
        name = self._group_of[task]
        group = self._groups[name]
        return name if len(group.active) >= self._limit(group.kind) else ""

    def lacks_ticket(self, task: str) -> bool:
        """Whether a task is due, and waits for the owner of its group to issue it a ticket."""
        group = self._groups.get(self._group_of.get(task, ""))
        return group is not None and task not in group.active and self._limit(group.kind) < math.inf

    def holders(self, name: str) -> tuple[list[str], int]:
        """The active tasks of a full group, and its limit."""
        group = self._groups[name]
        return sorted(group.active), int(self._limit(group.kind))

    def owners_changed(self) -> None:
        """Have `pump` look at every group, since any may have become ours."""
        self._dirty = dict.fromkeys(self._groups)

    def pump(self, owns: Callable[[str, str], bool]) -> None:
        """Issue and return tickets. The caller has checked that we may act, and has classified all tasks."""
        for task in list(self._unusable):
            state = self._ledger.task(task)
            if state.turn is not None and state.task is not None and owns(state.turn.conversation, state.task.kind):
                self._write(task, returned=True)
        budget = TICKETS_PER_PUMP
        while self._dirty and budget:
            name, _ = self._dirty.popitem()
            group = self._groups[name]
            if group.queued and len(group.active) < self._limit(group.kind) and owns(name, group.kind):
                _, _, task = group.queued.pop()
                self._write(task, returned=False)  # the new entry makes the group dirty again
                budget -= 1

    def _limit(self, kind: str) -> float:
        spec = self._kinds.get(kind)
        return spec.concurrency.limit if spec is not None and spec.concurrency is not None else math.inf

    def _write(self, task: str, *, returned: bool) -> None:
        """Write the next `Ticket` entry of a task. With `returned`, it gives the previous ticket back unused."""
        state = self._ledger.task(task)
        me = self._membership.me
        self._ledger.write(
            Ticket(
                key=task,
                stamp=self._ledger.stamp(),
                author=me.name,
                task=task,
                required=True,
                number=state.ticket.number + 1 if state.ticket is not None else 1,
                epoch=state.epoch,
                incarnation=me.incarnation,
                returned=returned,
            )
        )


def _has_ticket(state: TaskState, issuers: Collection[Member]) -> bool:
    """Whether a task has a ticket from one of these issuers that was neither returned nor used up by a claim."""
    ticket = state.ticket
    if ticket is None or ticket.returned or ticket.epoch < state.epoch:
        return False
    return Member(ticket.author, ticket.incarnation) in issuers
