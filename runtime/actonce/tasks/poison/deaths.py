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

Innocent tasks die with the poison one, so no count alone convicts a task. Only its third or a later counted death does,
and only during its trial: see `trials`. Such a death is not counted against the other tasks of that process.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

from actonce.core.ownership import Member
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.model.reclaim import RECLAIM
from actonce.storage.ledger import Ledger
from actonce_crdt import Claim, Intent, Note, Passed, Step, TaskState, Try, read_note, stamp_wall_s

DEATHS_MAX = 3
"""From this many deaths on, a death during a task's trial convicts it, and it starts apart from others like it."""
ALERT_S = 10.0
"""After a process died, or this one restarted, so long every task is a suspect: it may be what killed it."""
LEAVES_LONG_S = 1.0
"""A slower shutdown may be killed before it completes, by a supervisor or a second Ctrl-C."""
WAITED_LONG_S = 60.0
"""After this long a wait for a quota or a sink, a crash is not counted against the task.

It may wait for days and see any number of crashes. One that kills its process after each such wait does so at most once
a minute.
"""
OUTLIVED_S = 2.0
"""A task is no lead if its process still sent a heartbeat this long after the task's claim and its last record."""
ADVANCED_MAX = 5
"""So many tasks that got further before a death are leads, if another could be convicted in their place."""
TRIAL_BEGINS = "begins"
TRIAL_ENDS = "ends"
"""The subjects of `Note.TRIAL`."""
ADVICE = (
    "Look for os._exit, a crash in native code or a lack of memory, or declare its kind with "
    'executor="process". Then run `actonce dead retry`.'
)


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
        self._suspects: set[str] = set()
        self._has_news = True
        """A process has died or this one has started, and `take_leads` has not been called since."""
        self.is_newcomer = True
        """`take_leads` has never been called."""
        self._explained: set[Member] = set()
        """Processes whose death, the latest that we know of, convicts a task."""
        self._convicted: dict[str, str] = {}
        """Task -> the replica that died during its trial."""

    def scan(self, members: frozenset[Member], tasks: Iterable[str]) -> None:
        """These members are in play, these tasks open. Called at least whenever the former change."""
        peers = self._membership.peers.values()
        self._left |= {peer.member for peer in peers if peer.leaving}
        lost = self._members - members - self._left
        if any(not self._membership.only_silent(member) for member in lost) or self._restarted:
            self._has_news = True
            self._suspects.update(tasks)
            self._alert_until = self._now() + ALERT_S
        elif lost:  # one of them may have frozen it, and `stall_holds` must see the next claim
            self._suspects.update(tasks)
        self._members = members
        self._restarted = False

    @property
    def is_explained(self) -> bool:
        """Whether the latest death has convicted a task. The deaths that others have seen then say nothing of them."""
        return bool(self._explained)

    @property
    def is_last_up(self) -> bool:
        """Whether the mesh has other replicas, and all of them are down."""
        peers = self._membership.peers.values()
        return not self._membership.others_in_play() and any(not peer.leaving for peer in peers)

    def take_leads(self, tasks: Iterable[str]) -> list[str] | None:
        """Those of these open tasks that are to take turns, the likeliest killer first. None if there is no news."""
        if not self._has_news:
            return None
        # What running replicas have left to a newcomer, they have found reason to hold back.
        is_left_to_us = self.is_newcomer and not self._membership.is_all_restarted
        self._has_news = False
        self.is_newcomer = False
        counted: list[tuple[TaskState, Claim]] = []
        advanced: list[Claim] = []
        for state in map(self._ledger.task, tasks):
            claim = state.standing
            if claim is not None and Member(*claim.claimant) not in self._members and self._died_with(state, claim):
                if self.counts(state, claim):
                    counted.append((state, claim))
                else:
                    advanced.append(claim)
        self._explained = {Member(*claim.claimant) for state, claim in counted if self._convicts(state, claim)}
        if self._explained:
            return []
        leads = self._stuck_leads(counted, is_left_to_us=is_left_to_us)
        if any(state.deaths + 1 >= DEATHS_MAX - 1 for state, _ in counted):
            leads += self._advanced_leads(advanced)
        return leads

    def _stuck_leads(self, orphans: list[tuple[TaskState, Claim]], *, is_left_to_us: bool) -> list[str]:
        """Those that a process claimed shortly before it died, if that death was not the first for all of them."""
        recent = [(state, claim) for state, claim in orphans if not self._was_outlived(claim, claim.stamp)]
        again = {claim.key for state, claim in recent if self._has_died_before(state, claim)}
        if not recent or not (again or is_left_to_us):
            return []
        latest = max((claim for _, claim in recent), key=lambda claim: claim.stamp).key  # it may have had its turn
        tasks = [claim.key for _, claim in recent]
        return sorted(tasks, key=lambda task: (task == latest, task in again, self._advanced_at(task)), reverse=True)

    def _advanced_leads(self, claims: list[Claim]) -> list[str]:
        """The last to get further. One that has killed for the first time must not do so again during a trial."""
        stamps = {claim.key: max(claim.stamp, self._advanced_at(claim.key)) for claim in claims}
        recent = [claim.key for claim in claims if not self._was_outlived(claim, stamps[claim.key])]
        return sorted(recent, key=stamps.__getitem__, reverse=True)[:ADVANCED_MAX]

    def _was_outlived(self, claim: Claim, stamp: int) -> bool:
        """Both times are the dead process's. Its stamps run ahead if a peer's clock does, and the answer is then no."""
        peer = self._membership.peers.get(claim.claimant[0])
        if peer is None or peer.member != Member(*claim.claimant):
            return False
        return peer.wall_s - stamp_wall_s(stamp) > OUTLIVED_S

    def _has_died_before(self, state: TaskState, claim: Claim) -> bool:
        """Whether the task lost a process before this claim's, be it uncounted."""
        before = [one for one in self._claims(claim.key) if one.epoch < claim.epoch and one.claimant != claim.claimant]
        last = max(before, key=lambda one: one.epoch, default=None)
        is_uncounted = last is not None and self._died_with(state, last) and not self._is_passed(state, last)
        return state.deaths > 0 or is_uncounted

    def _claims(self, task: str) -> list[Claim]:
        return [record for record in self._ledger.state.history(task) if isinstance(record, Claim)]

    def _advanced_at(self, task: str) -> int:
        """The stamp of the task's first claim, or of its latest step, intent or receipt."""
        view = self._ledger.state
        effects = [view.effects[key] for key in view.effects_of(task)]
        stamps = [step.stamp for step in view.steps_of(task) if read_note(step)[0] is None]
        stamps += [one.stamp for effect in effects for one in (effect.intent, effect.receipt) if one is not None]
        return max([min((claim.stamp for claim in self._claims(task)), default=0), *stamps])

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
            if self._convicts(state, claim):
                self._convicted[task] = claim.claimant[0]
            self._pass(task, state, claim.epoch, deaths=1)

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
        """Whether the death of the task's claimant counts against it, and has convicted nobody."""
        claim = state.standing
        return claim is not None and self._is_news(state, claim) and not self._explained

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
        """The count is checked here too, since a replica of 0.4.0 begins a trial after one death."""
        return state.deaths + 1 >= DEATHS_MAX and self._was_on_trial(claim)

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
