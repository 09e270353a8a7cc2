"""Poison tasks, which kill the process that runs them: what a death says about the tasks of that process.

A replica that takes a task over from a process that *died* with it (a proven death, or a later incarnation of that
replica) records the count with its claim. These cases do not count:

- A graceful exit. The process records that it passes the task on, early enough not to be killed for slowness first.
- Mere silence: `engine_stalls` and `stall_holds` deal with a task that freezes its process. (A replica that started
  since cannot tell silence from death, and counts it.)
- A claim under which a step finished, an effect was intended, children were awaited, or a quota or a sink was awaited
  for a minute. A long task may see any number of crashes while it makes progress.
- A claim under which an attempt failed, since the task may only have been waiting for its retry.
- A guarded claim that nobody granted. (Under `fenced` only the lock service knows, so a claim counts whether or not it
  got its lock.)

For a delegated task, the delegate's process counts.

A handler usually starts before its claim is on disk, so a very fast crash would leave no trace. Tasks that were open
when a process died or this one restarted, and those that arrive soon after, are therefore *suspects*: their handlers
start only once the claim is on disk and read by every replica in play. At most one death goes uncounted, for a task
that kills its process within a millisecond. Ownership relies on this too: see `runtime/docs/internals/ownership.md`.

Innocent tasks die with the poison one, so no count convicts a task. Only a counted death during its trial does: see
`trials`. Such a death is not counted against the other tasks of that process. Before the third, it does not convict if
it was part of an outage of the whole mesh, whose cause is likelier to be outside.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import NamedTuple

from actonce.core.ownership import Member
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.model.reclaim import RECLAIM
from actonce.storage.ledger import Ledger
from actonce_crdt import Claim, Intent, Note, Passed, Step, TaskState, Try, is_diagnostic, read_note, stamp_wall_s

DEATHS_MAX = 3
"""From this many deaths on, any death during a task's trial convicts it, and it starts apart from others like it."""
ALERT_S = 10.0
"""After a process died, or this one restarted, so long every task is a suspect: it may be what killed it."""
LEAVES_LONG_S = 1.0
"""A slower shutdown may be killed before it completes, by a supervisor or a second Ctrl-C."""
WAITED_LONG_S = 60.0
"""After this long a wait for a quota or a sink, a crash is not counted against the task.

It may wait for days and see any number of crashes. One that kills its process after each such wait does so at most once
a minute.
"""
LAST_S = 0.05
"""A lead's last entry is at most this, plus two round trips, older than the last for any task of a dead process."""
OUTLIVED_S = 1.0
"""A task is no lead if its process still sent a heartbeat this long after the task's last entry."""
TRIAL_BEGINS = "begins"
TRIAL_ENDS = "ends"
"""The subjects of `Note.TRIAL`."""
ADVICE = (
    "Look for os._exit, a crash in native code or a lack of memory, or declare its kind with "
    'executor="process". Then run `actonce dead retry`.'
)


class Lead(NamedTuple):
    """A task for which a dead process wrote last."""

    task: str
    within_s: float = math.inf
    """The process died at most this long after the task's last entry."""


class Poison:
    """Counts process deaths per task and tracks suspects, on one replica."""

    def __init__(
        self, now: Callable[[], float], ledger: Ledger, membership: Membership, guards: Guards, *, restarted: bool
    ) -> None:
        self._now = now
        self._ledger = ledger
        self._membership = membership
        self._guards = guards
        self._restarted = restarted
        self._alert_until = -math.inf
        self._leaving_since = math.inf
        self._members: frozenset[Member] = frozenset()
        self._left: set[Member] = set()
        self._met: set[Member] = set()
        """The processes that this one has been linked to."""
        self._suspects: set[str] = set()
        self._dead: set[Member] | None = None
        self.was_alert = False
        """The latest death came within `ALERT_S` of another, so its process started no task without telling us."""
        self._explained: set[Member] = set()
        """Dead processes in which a task was on trial."""
        self._convicted: dict[str, str] = {}
        """Task -> the replica that died during its trial."""

    def scan(self, members: frozenset[Member], tasks: Iterable[str]) -> None:
        """These members are in play, these tasks open. Called at least whenever the former change."""
        peers = self._membership.peers.values()
        self._left |= {peer.member for peer in peers if peer.leaving}
        self._met |= {peer.member for peer in peers if peer.linked}
        lost = self._members - members - self._left
        dead = {member for member in lost if not self._membership.only_silent(member)}
        if dead or self._restarted:
            self._dead = dead | (self._dead or set())
            self.was_alert = self._now() < self._alert_until
            self._suspects.update(tasks)
            self._alert_until = self._now() + ALERT_S
        elif lost:  # one of them may have frozen it, and `stall_holds` must see the next claim
            self._suspects.update(tasks)
        self._members = members
        self._restarted = False

    def take_dead(self) -> set[Member] | None:
        """The peers that died since the last call. None if there are none, unless this process has just restarted."""
        dead = self._dead
        self._dead = None
        return dead

    def leads(self, tasks: Iterable[str]) -> list[Lead]:
        """Those of these open tasks for which dead processes wrote last, the likeliest to have killed one first."""
        orphans: list[tuple[TaskState, Claim]] = []
        for state in map(self._ledger.task, tasks):
            claim = state.standing
            if claim is not None and Member(*claim.claimant) not in self._members and self._died_with(state, claim):
                orphans.append((state, claim))
        self._explained = {Member(*claim.claimant) for state, claim in orphans if self._convicts(state, claim)}
        found: list[tuple[bool, int, Lead]] = []
        gathered = self._last_outcomes({claim.key for state, claim in orphans if self._is_passed(state, claim)})
        for state, claim in orphans:
            stamp = max(self._last_stamp(claim), gathered.get(claim.key, 0))
            is_waiting = self._is_passed(state, claim) and state.passed is not None and state.passed.stamp >= stamp
            member = Member(*claim.claimant)
            outlived_s = self._outlived_s(member, stamp)
            is_spared = member in self._explained and not self._was_on_trial(claim)
            if not is_waiting and not is_spared and (outlived_s or 0.0) <= OUTLIVED_S:
                within_s = math.inf if outlived_s is None else outlived_s + self._membership.settings.heartbeat_s
                lead = Lead(claim.key, within_s)
                found.append((stamp > claim.stamp, stamp, lead))  # what a step returns is likelier to kill
        since = stamp_wall_s(max((stamp for _, stamp, _ in found), default=0)) - self._last_s()
        return [lead for _, stamp, lead in sorted(found, reverse=True) if stamp_wall_s(stamp) >= since]

    def _last_s(self) -> float:
        """A handler waits for the disk and its peers after its last entry, and other tasks write meanwhile."""
        round_trips_s = [one for peer in self._membership.peers.values() for one in peer.round_trips_s]
        return min(LAST_S + 2 * max(round_trips_s, default=0.0), OUTLIVED_S)

    def _outlived_s(self, member: Member, stamp: int) -> float | None:
        """How long after this stamp it sent its last heartbeat, if that is known.

        Both times are the dead process's. Its stamps run ahead only if a peer's clock does, and then this is too low.
        """
        peer = self._membership.peers.get(member.name)
        if peer is None or peer.member != member or not peer.wall_s:
            return None
        return peer.wall_s - stamp_wall_s(stamp)

    def _last_outcomes(self, parents: set[str]) -> dict[str, int]:
        """Parent -> the stamp of the latest outcome of its children. The end of a gather has no other record."""
        stamps: dict[str, int] = {}
        for state in self._ledger.tasks.resident.values() if parents else ():
            if state.done is not None and state.task is not None and state.task.parent in parents:
                stamps[state.task.parent] = max(state.done.stamp, stamps.get(state.task.parent, 0))
        return stamps

    def _last_stamp(self, claim: Claim) -> int:
        """The stamp of this claim, or of the task's latest step, intent or receipt."""
        view = self._ledger.state
        effects = [view.effects[key] for key in view.effects_of(claim.key)]
        stamps = [step.stamp for step in view.steps_of(claim.key) if not is_diagnostic(step)]
        stamps += [one.stamp for effect in effects for one in (effect.intent, effect.receipt) if one is not None]
        return max([claim.stamp, *stamps])

    def is_suspect(self, task: str) -> bool:
        """Whether its claim must be known to all before its handler starts."""
        return task in self._suspects or self._now() < self._alert_until

    def over(self, task: str) -> None:
        """It has an outcome."""
        self._suspects.discard(task)
        self._convicted.pop(task, None)

    def taken_over(self, task: str, claim: Claim) -> None:
        """We are about to claim it after this claim: count a death, if it was one."""
        self._suspects.add(task)
        state = self._ledger.tasks.resident[task]
        if self._is_news(state, claim):
            if self._was_on_trial(claim) and (state.deaths + 1 >= DEATHS_MAX or not self._died_in_outage(claim)):
                self._convicted[task] = claim.claimant[0]
            is_first_uncounted = task in self._convicted and not state.deaths  # it had made progress before that death
            self._pass(task, state, claim.epoch, deaths=1 + is_first_uncounted)

    def _died_in_outage(self, claim: Claim) -> bool:
        """Whether its process died before ours started, and no other replica of several had stayed up."""
        is_unmet = Member(*claim.claimant) not in self._met
        return is_unmet and len(self._members) > 1 and self._membership.is_all_restarted

    def verdict(self, task: str, state: TaskState) -> str | None:
        """Why the task is quarantined, or None."""
        replica = self._convicted.get(task)
        if replica is None:
            return None
        results = [step for step in self._ledger.state.steps_of(task) if step.name and read_note(step)[0] is None]
        last = max(results, key=lambda step: step.stamp, default=None)
        where = f"after step {last.name!r}" if last is not None else "before it had finished a step"
        return (
            f"set aside: it ended its process {state.deaths} times, {where}. It was the only suspect that ran on "
            f"{replica} when that replica died. {ADVICE}"
        )

    def needs_trial(self, state: TaskState) -> bool:
        """Whether the death of the task's claimant counts against it, and does not convict it."""
        claim = state.standing
        return claim is not None and self._is_news(state, claim) and not self._was_on_trial(claim)

    def deaths(self, state: TaskState) -> int:
        """How many deaths the task will have if we claim it now."""
        claim = state.standing
        return state.deaths + (claim is not None and self._is_news(state, claim))

    def _is_news(self, state: TaskState, claim: Claim) -> bool:
        """Whether this claim's process died without progress on the task, and the death is not yet counted."""
        if not self._died_with(state, claim) or not self.counts(state, claim):
            return False
        return Member(*claim.claimant) not in self._explained or self._was_on_trial(claim)

    def counts(self, state: TaskState, claim: Claim) -> bool:
        """Whether a death of this claim's process would count against the task."""
        return not self._is_passed(state, claim) and not self._brought_on(claim)

    def _is_passed(self, state: TaskState, claim: Claim) -> bool:
        return state.passed is not None and state.passed.epoch >= claim.epoch

    def _died_with(self, state: TaskState, claim: Claim) -> bool:
        """Whether this claim's process is dead, and may have run the task's code."""
        if state.task is None or not self._died(Member(*claim.claimant)):
            return False
        if state.task.kind == RECLAIM:
            return False  # it runs no user code, and quarantining or delaying it would strand permits
        return self._guards.of(state.task.kind).begun(state, claim)

    def _convicts(self, state: TaskState, claim: Claim) -> bool:
        return self._was_on_trial(claim) and self.counts(state, claim)

    def _was_on_trial(self, claim: Claim) -> bool:
        """Whether a trial under this claim has begun and not ended."""
        mine = (claim.epoch, claim.claimant[0])
        steps = [step for step in self._ledger.state.steps_of(claim.key) if (step.base_epoch, step.author) == mine]
        notes = [step for step in steps if read_note(step)[0] is Note.TRIAL]
        return bool(notes) and read_note(max(notes, key=lambda step: step.stamp))[1] == TRIAL_BEGINS

    def _brought_on(self, claim: Claim) -> bool:
        """Whether an attempt failed, a step was finished, or an effect intended, under this claim."""
        view = self._ledger.state
        mine = (claim.epoch, claim.claimant[0])
        found: list[Try | Step | Intent | None] = [self._ledger.task(claim.key).tries]
        found += [step for step in view.steps_of(claim.key) if read_note(step)[0] is not Note.BOUND]
        found += [view.effects[key].intent for key in view.effects_of(claim.key)]
        return any(one is not None and (one.epoch, one.author) == mine for one in found)

    def waiting(self, task: str) -> None:
        """Record that the handler is waiting, so that our death meanwhile is not counted against the task."""
        state = self._ledger.task(task)
        claim = state.standing
        if claim is not None and not self._is_passed(state, claim):
            self._pass(task, state, claim.epoch, deaths=0)

    def still_leaving(self, tasks: Iterable[str]) -> None:
        """During a slow shutdown, record that our being killed must not count against these tasks."""
        self._leaving_since = min(self._leaving_since, self._now())
        if self._now() - self._leaving_since >= LEAVES_LONG_S:
            for task in tasks:
                claim = self._ledger.task(task).standing
                if claim is not None and Member(*claim.claimant) == self._membership.me:
                    self.waiting(task)

    def leaving(self, tasks: Iterable[str]) -> None:
        """On a graceful exit, record that we pass on those of these tasks that we claimed."""
        me = self._membership.me
        for task in tasks:
            state = self._ledger.tasks.resident[task]
            claim = state.standing
            if claim is not None and Member(*claim.claimant) == me:
                self._pass(task, state, claim.epoch, deaths=0)

    def _pass(self, task: str, state: TaskState, epoch: int, deaths: int) -> None:
        known = state.passed.deaths if state.passed is not None else 0
        self._ledger.write(Passed(task, self._ledger.stamp(), self._membership.me.name, epoch, known + deaths))

    def _died(self, member: Member) -> bool:
        if member.name == self._membership.me.name:
            return member != self._membership.me
        return not self._membership.only_silent(member)
