"""Enforces `concurrency=` across the mesh, for example "at most two exports for each customer at a time".

The tasks of one kind and concurrency key form a *group*. One replica owns the group, as it would own a task. It writes
a `Ticket` entry for the next queued task while fewer tasks than the limit are *active*, which means that a replica in
play has claimed them or has issued them a ticket. A task's own owner claims it only with a ticket, and that claim uses
the ticket up.

A task with a `rate=` reaches the queue of its group only while that rate has room: see `rates.py`. If it has no
concurrency limit, the tasks of its rate key are its group.

Tasks keep their own owners, so a fault here can exceed a limit, but never run a task twice.
`runtime/docs/internals/ownership.md` argues why a new owner of a group counts correctly.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from itertools import count

from actonce.core.ownership import Member
from actonce.core.slices import one_slice
from actonce.core.world import World, nothing
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.model.agent import TaskSpec
from actonce.model.concurrency import Groups
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.rates import RATES_VERSION, RateLines
from actonce.tasks.readiness import Readiness, failed_before, waits
from actonce_crdt import PRIORITY_MAX, Policy, TaskState, Ticket

TICKETS_PER_PUMP = 256
LOOKS_PER_PUMP = 4 * TICKETS_PER_PUMP
LINES_PER_PUMP = 32
"""Each may cost a read of the archive, and all are dirty after a restart."""
RESUMED = PRIORITY_MAX + 1
"""The priority of a task that has run before. It gets a ticket ahead of all tasks that have not."""


@dataclass(slots=True)
class _Group:
    kind: str
    limit: float
    queued: Readiness
    active: set[str] = field(default_factory=set)


def group_in(state: TaskState) -> str:
    """The id of a task's group, or ""."""
    if state.policy is None:
        return ""
    return concurrency_group(state.policy) or state.policy.group


def concurrency_group(policy: Policy | None) -> str:
    """The id of the tasks that share a concurrency limit with this one, or ""."""
    return Groups.read(policy.group).concurrency if policy is not None else ""


class ConcurrencyGroups:
    """The groups that have active or queued tasks, as one replica sees them."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        membership: Membership,
        guards: Guards,
        kinds: Mapping[str, TaskSpec],
        rescan: Callable[[list[str]], None],
        wake: Callable[[], None],
    ) -> None:
        self._rescan = rescan
        self._wake = wake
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
        self.rates = RateLines(world=world, ledger=ledger, kinds=kinds, wake=wake)
        self.awaiting_upgrade: dict[str, None] = {}
        """Due tasks with a rate, which cannot be kept until the mesh version has risen."""

    def update(self, task: str, state: TaskState, *, is_asleep: bool, is_behind: bool) -> bool:
        """Classify an open task. Returns whether a limit keeps it from being claimed."""
        if self.rates.kinds and self._must_await_upgrade(state):
            self.drop(task)
            self.awaiting_upgrade[task] = None
            return True
        name = group_in(state)
        if not name:
            self.drop(task)
            return False
        assert state.task is not None
        kind = state.task.kind
        in_play = self._membership.in_play()
        is_claimed = not is_behind and bool(self._guards.of(kind).claimants(state) & in_play)
        has_ticket = _has_ticket(state, in_play)
        is_due = not (is_asleep or is_behind) and self._needs_handler_now(state)
        has_concurrency = bool(concurrency_group(state.policy))
        # The claim of a dead replica counts for a rate too, since its handler may have started.
        is_holder = not is_behind and (has_ticket or state.standing is not None)
        if self.rates.update(task, state, group=name, is_due=is_due, is_holder=is_holder):
            if self.rates.is_waiting(task):
                self._leave(task)
            return True
        needs_no_ticket = kind in self.rates.kinds and not (has_concurrency or has_ticket)
        if needs_no_ticket or not (is_claimed or has_ticket or is_due):
            self._leave(task)
            return False
        group = self._join(task, name, kind)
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
        return is_due and not may_start and group.limit < math.inf

    def _must_await_upgrade(self, state: TaskState) -> bool:
        assert state.task is not None
        if self._ledger.mesh_version >= RATES_VERSION or state.task.kind not in self.rates.kinds:
            return False
        return state.claim is None and self._needs_handler_now(state)

    def _needs_handler_now(self, state: TaskState) -> bool:
        """Whether a task is due and would run its handler. A cancelled or doomed one needs no ticket."""
        assert state.task is not None
        is_doomed = state.cancel is not None or failed_before(state.task, self._ledger.task) is not None
        return not is_doomed and waits(state, self._ledger.task, self._world.wall() * 1000) is None

    def _join(self, task: str, name: str, kind: str) -> _Group:
        """Put a task into the group of this name, which is created if necessary."""
        if self._group_of.get(task, name) != name:
            self._leave(task)
        if name not in self._groups:
            self._groups[name] = _Group(kind, self._limit(name, kind), Readiness(self._world, nothing))
        self._group_of[task] = name
        self._dirty[name] = None
        return self._groups[name]

    def drop(self, task: str) -> None:
        """Forget a task that has ended, or that no limit concerns for now."""
        if self.rates.kinds:
            self.awaiting_upgrade.pop(task, None)
            self.rates.drop(task)
        if task in self._group_of:
            self._leave(task)

    def _leave(self, task: str) -> None:
        """Take a task out of its group."""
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
        return name if len(group.active) >= group.limit else ""

    def lacks_ticket(self, task: str) -> bool:
        """Whether a task is due, and waits for the owner of its group to issue it a ticket."""
        group = self._groups.get(self._group_of.get(task, ""))
        return group is not None and task not in group.active and group.limit < math.inf

    def holders(self, name: str) -> tuple[list[str], int]:
        """The active tasks of a full group, and its limit."""
        group = self._groups[name]
        return sorted(group.active), int(group.limit)

    def owners_changed(self) -> None:
        """Have `pump` look at every group, since any may have become ours."""
        self._dirty = dict.fromkeys(self._groups)
        if self.rates.kinds:
            self.rates.owners_changed()

    def pump(self, owns: Callable[[str, str], bool]) -> None:
        """Issue and return tickets. The caller has checked that we may act, and has classified all tasks."""
        for task in list(self._unusable):
            state = self._ledger.task(task)
            if state.turn is not None and state.task is not None and owns(state.turn.conversation, state.task.kind):
                self._write(task, returned=True)
        if self.awaiting_upgrade and self._ledger.mesh_version >= RATES_VERSION:
            tasks = list(self.awaiting_upgrade)
            self.awaiting_upgrade.clear()
            self._rescan(tasks)
        if self._dirty or self.rates.dirty:
            self._issue_slice(owns)

    def _issue_slice(self, owns: Callable[[str, str], bool]) -> None:
        """Look at some of the dirty groups and lines. After a new view, that is all of them."""
        budget = TICKETS_PER_PUMP
        lines_left = LINES_PER_PUMP
        # Groups come first, so that a line offers its next task only after the previous one has had its chance.
        for _ in one_slice(self._world.now, count(), LOOKS_PER_PUMP):
            if not budget or not (self._dirty or (self.rates.dirty and lines_left)):
                break
            if self._dirty:
                budget -= self._issue(self._dirty.popitem()[0], owns)
            else:
                self._offer(self.rates.dirty.popitem()[0], owns)
                lines_left -= 1
        if self._dirty or self.rates.dirty:
            self._wake()

    def _issue(self, name: str, owns: Callable[[str, str], bool]) -> bool:
        """Issue the next ticket of a group, if it has room and is ours. Returns whether a task has left its queue."""
        group = self._groups[name]
        if len(group.active) >= group.limit:
            self.rates.group_filled(name)
            return False
        if not (group.queued and owns(name, group.kind)):
            return False
        _, _, task = group.queued.pop()
        if self.rates.full_until_ms(task):  # others have used the room in its line meanwhile
            self._leave(task)
            self.rates.put_back(task)
        else:
            self._write(task, returned=False)  # the new entry makes the group dirty again
        return True

    def _offer(self, key: str, owns: Callable[[str, str], bool]) -> None:
        """Move the first task of a line to the queue of its group, if the line has room."""
        first = self.rates.first(key)
        if first is None:
            return
        group = self._groups.get(first.group)
        is_full = group is not None and len(group.active) >= group.limit
        if is_full or owns(first.group, first.kind):
            self.rates.offer(first)
            self._join(first.task, first.group, first.kind).queued.put(first.task, -first.negated_priority)
        else:
            # Its ticket is on the way. If we went on to the next task, both might get one for the same room.
            self.rates.stall(first)

    def _limit(self, name: str, kind: str) -> float:
        spec = self._kinds.get(kind)
        if spec is None or spec.concurrency is None or not Groups.read(name).concurrency:
            return math.inf
        return spec.concurrency.limit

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
