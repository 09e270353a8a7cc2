"""Tells a poison task, which kills its process, from the innocent tasks that died with it.

If ten tasks run in a process that crashes, `deaths.py` counts a death for all ten. This module orders their next starts
so that the killer runs alone. A task is *on trial* while it is the only suspect that runs in its process. The process
records that in a note before the handler starts, and records the end before another suspect starts. `deaths.py` reads
these notes at a failover.

**Invariant: a task is quarantined only for a death during its trial, and has no trial before two counted deaths.**

There are two ways to get a task alone.

**Leads** catch a task that kills at its start, or right after a recorded operation:

1. After the first death, all tasks resume together.
2. If the second process dies too, and soon, the tasks that made no progress in it become *leads*.
3. The third process starts the leads one at a time. Each gets a short *turn*, in which nothing else is claimed. (This
   is not the turn of a conversation.) So the killer has the last claim of that process.
4. The fourth process gives the first turn to the task with that last claim, which is then on trial.

The last replica that is up waits for another before it begins turns: its death would stop all work, and the next
replica to start might not know the counts.

**Starting apart** catches a task that kills later, and so leaves no trace but its count of deaths. A task with two
deaths is on trial while no task runs beside it that has nearly as many. To bring that about, the starts of tasks with
three deaths are spread over a bounded time. Those that have ended or not begun when the process dies again fall behind
in the count.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import partial

from actonce.core.events import Event
from actonce.core.world import World
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.poison.deaths import DEATHS_MAX, TRIAL_BEGINS, TRIAL_ENDS, Poison
from actonce_crdt import Note, Step, TaskState

TURN_S = 0.1
"""How long a lead's turn lasts after its handler has started, or has replayed a step."""
LONG_TURNS = 5
"""How many leads, the likeliest ones, get a turn of `TURN_S`."""
SHORT_TURN_S = 0.01
"""How long the turn of each further lead lasts."""
TURNS_S_MAX = 10.0
"""After turns of this length in all, the remaining leads start together."""
LAGGING_S_MAX = 2.0
"""A turn ends this long after its claim, even if the lead still waits for its guard or is still being replayed.

It outlasts the time for which a restarted voter grants nothing, since a poison task makes the voters restart.
"""
PROBES = 4
"""Round trips to the handler loop before `TURN_S` counts. A starting handler makes a few to the engine itself."""
TIMER_SLACK_S = 0.001
"""How early a timer may run."""
LAST_UP_S = 10.0
"""How long the last replica that is up holds the leads back, while it waits for another."""
APART_S = (10.0, 30.0, 90.0, 270.0)
"""The time over which starts are spread, for tasks with `DEATHS_MAX` deaths, with one more, and so on."""


def _apart_s(deaths: int) -> float:
    return APART_S[min(deaths - DEATHS_MAX, len(APART_S) - 1)]


class Trials:
    """The order in which one replica starts the tasks of dead processes, and which of them is on trial."""

    def __init__(self, *, world: World, ledger: Ledger, poison: Poison, wake: Callable[[], None]) -> None:
        self._world = world
        self._ledger = ledger
        self._poison = poison
        self._wake = wake
        self.noted: Event[[str, Note, str, bytes]] = Event()
        """Emitted with task, type, subject and data of a note, which the subscriber must write at once."""
        self._on_trial: Run | None = None
        self._by_deaths: dict[int, dict[Run, None]] = {}
        """Number of deaths -> the runs that hold a worker slot and whose tasks have that many. It has no key 0."""

        self.leads: dict[str, None] = {}
        """The leads that have not had their turn, the likeliest first."""
        self.turns_s_max = TURNS_S_MAX
        self._held_until: float | None = None
        """Until when the leads wait for another replica to be up; None if they do not wait."""
        self._turns = 0
        """How many turns have begun since the last death."""
        self._turns_s = 0.0
        """How long those turns have taken in all."""
        self._lead = ""
        """The task that has its turn now, or ""."""
        self._lead_claimed_at = 0.0
        self._lead_until = 0.0
        self._probes = 0
        """How many of our calls to the handler loop are unanswered. Until all return, the lead may not have run."""
        self._running_leads: set[Run] = set()
        """The runs that started as leads, and still hold a worker slot."""
        self._unstarted_leads: set[str] = set()
        """The leads that were claimed in their turn, and have not started yet. A guarded one waits for its votes."""

        self.waiting: dict[str, int] = {}
        """Ready task that waits to start apart from the others -> its number of deaths."""
        self._released = ""
        """The task that `release` returned last, until it starts."""
        self._next_at = -math.inf
        """When the next waiting task is released, even if the one before it still runs."""
        self._apart_until = -math.inf
        """The end of the time over which the waiting tasks are spread."""

    # Leads

    def set_leads(self, leads: Iterable[str]) -> None:
        """Begin a new round of turns for these leads, after a process has died."""
        self.leads = dict.fromkeys(leads)
        self._turns = 0
        self._turns_s = 0.0
        self._running_leads.clear()
        self._held_until = None
        if self._poison.is_last_up and any(self._poison.deaths(self._ledger.task(task)) for task in self.leads):
            self._held_until = self._world.now() + LAST_UP_S
            self._world.call_later(LAST_UP_S, self._wake)
        self._review()

    def holds(self, task: str) -> bool:
        """Whether this is a lead that waits for another replica to be up."""
        return self._held_until is not None and task in self.leads

    def end_hold(self) -> list[str]:
        """End the wait for another replica, if one is up or the time is over. Returns the leads that this frees."""
        if self._held_until is None:
            return []
        if self._poison.is_last_up and self._world.now() + TIMER_SLACK_S < self._held_until:
            return []
        self._held_until = None
        return list(self.leads)

    def next_lead(self) -> str | None:
        """The lead whose turn may begin now. Once the turns have used up their time, this drops the remaining leads."""
        if self._lead or self._held_until is not None:
            return None
        if self._turns_s >= self.turns_s_max:
            self.leads.clear()
        return next(iter(self.leads), None)

    @property
    def is_trying(self) -> bool:
        """Whether a lead has its turn, so that nothing else may be claimed."""
        return bool(self._lead)

    def pump(self) -> None:
        """End a lead's turn if it is over."""
        if not self._lead:
            return
        now = self._world.now()
        # While a probe is unanswered, the handler may not have run at all, so only the upper limit applies.
        until = self._lead_claimed_at + LAGGING_S_MAX if self._probes else self._lead_until
        if now + TIMER_SLACK_S >= until or self._ledger.task(self._lead).done is not None:
            self._turns_s += now - self._lead_claimed_at
            self._lead = ""
            self._review()
            self._wake()

    def begin_turn(self, task: str, deaths: int) -> None:
        """Begin the turn of a lead that is about to be claimed, and that has this many deaths."""
        if deaths >= DEATHS_MAX:  # it is the first of the tasks that start apart
            self._next_at = self._world.now() + _apart_s(deaths) / (1 + len(self.leads))
        self._turns += 1
        self._lead = task
        self._unstarted_leads.add(task)
        self._lead_claimed_at = self._world.now()
        self._end_turn_in(LAGGING_S_MAX)

    def handler_began(self, run: Run) -> None:
        """Restart the time of a lead's turn, once the handler loop has done all that it was given until now."""
        if run.task == self._lead and run in self._running_leads:
            self._probe(run, PROBES)

    def _probe(self, run: Run, left: int) -> None:
        """Make the first of `left` round trips to the handler loop."""
        self._probes += 1
        self._world.runner.after_handlers(partial(self._probed, run, left - 1))

    def _probed(self, run: Run, left: int) -> None:
        """A round trip has returned. Restart the time of the turn, and make the next one if any is `left`."""
        self._probes -= 1
        if run.task == self._lead and run in self._running_leads:
            self._end_turn_in(TURN_S if self._turns <= LONG_TURNS else SHORT_TURN_S)
            if left:
                self._probe(run, left)

    def step_replayed(self, run: Run, _: Step) -> None:
        """Extend the turn of a lead that is being replayed: it has yet to reach the place where its process died."""
        self.handler_began(run)

    def _end_turn_in(self, seconds: float) -> None:
        now = self._world.now()
        self._lead_until = min(now + seconds, self._lead_claimed_at + LAGGING_S_MAX)
        self._world.call_later(max(0.0, self._lead_until - now), self.pump)

    # Tasks that start apart

    def defers(self, task: str, state: TaskState) -> bool:
        """Whether this ready task must wait until `release` or `end_hold` returns it.

        Call it just before a claim: it also enters the task in `waiting`, or removes it from there.
        """
        if self.holds(task) and state.cancel is None:
            return True
        deaths = self._poison.deaths(state)
        is_first_lead = not self._turns and task in self.leads and task == next(iter(self.leads))
        is_exempt = task == self._released or is_first_lead or state.cancel is not None
        if is_exempt or deaths < DEATHS_MAX or not self._poison.needs_trial(state):
            self.waiting.pop(task, None)
            return False
        if task not in self.waiting:
            self._apart_until = max(self._apart_until, self._world.now() + _apart_s(deaths))
        self.waiting[task] = deaths
        return True

    def release(self) -> str | None:
        """Let the waiting task with the most deaths start, if the one before it has ended or has had its time."""
        if not self.waiting:
            return None
        now = self._world.now()
        is_previous_under_way = self._released or max(self._by_deaths, default=0) >= DEATHS_MAX
        if now < self._next_at and is_previous_under_way:
            return None
        self._released = max(self.waiting, key=self.waiting.__getitem__)
        deaths = self.waiting.pop(self._released)
        # The remaining time is shared equally: one share for this task, one for each waiting task with as many deaths,
        # and one for all those with fewer.
        shares = 2 + sum(other == deaths for other in self.waiting.values())
        self._next_at = now + (self._apart_until - now) / shares
        self._wake()
        return self._released

    # Who is on trial

    def slot_taken(self, run: Run) -> None:
        """Note that a run is about to start, or goes on after a wait."""
        if run.task == self._released:
            self._released = ""
        if self._starts_as_lead(run.task):
            self._running_leads.add(run)
        self._unstarted_leads.discard(run.task)
        if deaths := self._ledger.task(run.task).deaths:
            self._by_deaths.setdefault(deaths, {})[run] = None
        self._review()

    def _starts_as_lead(self, task: str) -> bool:
        """Whether a task that starts now is a suspect, beside which no other lead can be on trial."""
        if task != self._lead:
            # Its votes have come after its turn. It may kill the process in the turn of an innocent task.
            return task in self._unstarted_leads
        # If another process has died since its turn began, it is no lead for that death.
        return self._turns > 0

    def slot_released(self, run: Run) -> None:
        """Note that a run has ended, or waits."""
        if run.task == self._lead:
            self._lead_until = -math.inf  # its turn need not last any longer
        self._running_leads.discard(run)
        for deaths, runs in list(self._by_deaths.items()):
            runs.pop(run, None)
            if not runs:
                del self._by_deaths[deaths]
        self._review()

    def _review(self) -> None:
        """Record who is on trial, if that has changed.

        It must run before another suspect's handler starts. If that one killed the process while the last note still
        said "begins", the task on trial would be convicted in its place.
        """
        if not self._lead and not self.leads:
            self._running_leads.clear()
            self._unstarted_leads.clear()
        run = self._only_suspect()
        previous = self._on_trial
        if run is previous:
            return
        self._on_trial = None
        if previous is not None and self._would_death_count(previous):
            self.noted.emit(previous.task, Note.TRIAL, TRIAL_ENDS, b"")
        if run is not None and not run.revoked and self._would_death_count(run):
            self._on_trial = run
            self.noted.emit(run.task, Note.TRIAL, TRIAL_BEGINS, b"")

    def _only_suspect(self) -> Run | None:
        """The run that meets the conditions for a trial now, if there is one."""
        if self._lead:
            # No earlier lead may still run, since it may be a task that kills a little later.
            leads = list(self._running_leads)
            is_alone = [run.task for run in leads] == [self._lead]
            if is_alone and self._ledger.task(self._lead).deaths >= DEATHS_MAX - 1:
                return leads[0]
            return None
        if self._poison.is_explained:
            return None
        most_deaths = max(self._by_deaths, default=0)
        if most_deaths < DEATHS_MAX - 1:
            return None
        candidates = self._by_deaths[most_deaths]
        # A poison task may have one death less than its neighbours, if it made progress before its first kill.
        has_close_rival = most_deaths - 1 in self._by_deaths
        if len(candidates) > 1 or has_close_rival:
            return None
        return next(iter(candidates))

    def _would_death_count(self, run: Run) -> bool:
        """Whether our death would still count against the run's task."""
        state = self._ledger.tasks.resident.get(run.task)
        if state is None or state.done is not None or state.standing is None:
            return False
        return state.standing.epoch == run.epoch and self._poison.counts(state, state.standing)
