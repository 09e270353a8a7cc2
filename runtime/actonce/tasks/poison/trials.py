"""Trials, which tell a poison task from the tasks that died with it.

**Invariant: a task is quarantined only for a death during its trial, and has no trial before two counted deaths.** A
task is *on trial* while it is the only suspect that runs in its process. The process records that before the handler
starts, and records the end before another suspect starts. `poison` reads these notes at a takeover.

After one death, all tasks resume together. If their next process dies too, and soon, those that got no further in it
are *leads*. They start one at a time, each with a short *turn* in which nothing else is claimed. So a task that kills
at its start, or right after a recorded operation, has the last claim of the third process. It has the first turn in
the fourth, and is on trial there. The last replica that is up waits for another before it begins turns: its death would
stop all work, and the next to start might not know the counts.

A task that kills later leaves no such trace, and only the count of deaths tells. One that has seen two is on trial
while no task runs beside it that has seen nearly as many. To bring that about, tasks that have seen three start spread
over a bounded time. Those that have ended or not begun when the process dies again fall behind in the count.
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
SHORT_TURN_S = 0.01
"""The same after `LONG_TURNS`, for the less likely leads."""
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
"""The time over which tasks start that have seen `DEATHS_MAX` deaths, one more, and so on."""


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
        """This loose note must be written for the task, in this turn."""
        self._on_trial: Run | None = None
        self._by_deaths: dict[int, dict[Run, None]] = {}
        """The runs that hold a worker slot and have seen deaths, by their number."""

        self.leads: dict[str, None] = {}
        """The leads that have not had their turn, the likeliest first."""
        self.turns_s_max = TURNS_S_MAX
        self._held_until: float | None = None
        self._turns = 0
        self._turns_s = 0.0
        self._lead = ""
        self._lead_claimed_at = 0.0
        self._lead_until = 0.0
        self._probes = 0
        """Calls to the handler loop that have not returned. Until then the lead may not have had its time."""
        self._running_leads: set[Run] = set()
        self._unstarted_leads: set[str] = set()
        """The leads that were claimed in their turn, and have not started yet. A guarded one waits for its votes."""

        self.waiting: dict[str, int] = {}
        """Ready tasks that start apart -> their deaths."""
        self._released = ""
        self._next_at = -math.inf
        self._apart_until = -math.inf

    # Leads

    def set_leads(self, leads: Iterable[str]) -> None:
        """A process has died, and these tasks are to take turns."""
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
        """The leads, once, when they have waited for another replica and need wait no more."""
        if self._held_until is None:
            return []
        if self._poison.is_last_up and self._world.now() + TIMER_SLACK_S < self._held_until:
            return []
        self._held_until = None
        return list(self.leads)

    def next_lead(self) -> str | None:
        """The lead whose turn may begin now."""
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
        until = self._lead_claimed_at + LAGGING_S_MAX if self._probes else self._lead_until
        if now + TIMER_SLACK_S >= until or self._ledger.task(self._lead).done is not None:
            self._turns_s += now - self._lead_claimed_at
            self._lead = ""
            self._review()
            self._wake()

    def begin_turn(self, task: str, deaths: int) -> None:
        """This lead is about to be claimed."""
        if deaths >= DEATHS_MAX:  # it is the first of the tasks that start apart
            self._next_at = self._world.now() + _apart_s(deaths) / (1 + len(self.leads))
        self._turns += 1
        self._lead = task
        self._unstarted_leads.add(task)
        self._lead_claimed_at = self._world.now()
        self._end_turn_in(LAGGING_S_MAX)

    def handler_began(self, run: Run) -> None:
        """Count a lead's turn from when the handler loop has done all that it was given until now."""
        if run.task == self._lead and run in self._running_leads:
            self._probe(run, PROBES)

    def _probe(self, run: Run, left: int) -> None:
        self._probes += 1
        self._world.runner.after_handlers(partial(self._probed, run, left - 1))

    def _probed(self, run: Run, left: int) -> None:
        self._probes -= 1
        if run.task == self._lead and run in self._running_leads:
            self._end_turn_in(TURN_S if self._turns <= LONG_TURNS else SHORT_TURN_S)
            if left:
                self._probe(run, left)

    def step_replayed(self, run: Run, _: Step) -> None:
        """A lead that is being replayed has not reached the place where its last process died."""
        self.handler_began(run)

    def _end_turn_in(self, seconds: float) -> None:
        now = self._world.now()
        self._lead_until = min(now + seconds, self._lead_claimed_at + LAGGING_S_MAX)
        self._world.call_later(max(0.0, self._lead_until - now), self.pump)

    # Tasks that start apart

    def defers(self, task: str, state: TaskState) -> bool:
        """Whether this ready task must wait until `release` or `end_hold` returns it."""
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
        """The waiting task with the most deaths, if the one before it has ended or has had its share of the time."""
        if not self.waiting:
            return None
        now = self._world.now()
        if now < self._next_at and (self._released or max(self._by_deaths, default=0) >= DEATHS_MAX):
            return None
        self._released = max(self.waiting, key=self.waiting.__getitem__)
        deaths = self.waiting.pop(self._released)
        shares = 2 + sum(other == deaths for other in self.waiting.values())  # one is for those with fewer deaths
        self._next_at = now + (self._apart_until - now) / shares
        self._wake()
        return self._released

    # Who is on trial

    def slot_taken(self, run: Run) -> None:
        """The run is about to start, or goes on after a wait."""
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
        """The run has ended, or waits."""
        if run.task == self._lead:
            self._lead_until = -math.inf
        self._running_leads.discard(run)
        for deaths, runs in list(self._by_deaths.items()):
            runs.pop(run, None)
            if not runs:
                del self._by_deaths[deaths]
        self._review()

    def _review(self) -> None:
        """Record who is on trial, if that has changed."""
        if not self._lead and not self.leads:
            self._running_leads.clear()
            self._unstarted_leads.clear()
        run = self._only_suspect()
        before = self._on_trial
        if run is before:
            return
        self._on_trial = None
        if before is not None and self._is_open(before):
            self.noted.emit(before.task, Note.TRIAL, TRIAL_ENDS, b"")
        if run is not None and not run.revoked and self._is_open(run):
            self._on_trial = run
            self.noted.emit(run.task, Note.TRIAL, TRIAL_BEGINS, b"")

    def _only_suspect(self) -> Run | None:
        if self._lead:  # an earlier lead that still runs may be a task that kills a little later
            leads = list(self._running_leads)
            is_alone = [run.task for run in leads] == [self._lead]
            return leads[0] if is_alone and self._ledger.task(self._lead).deaths >= DEATHS_MAX - 1 else None
        if self._poison.is_explained:
            return None
        most = max(self._by_deaths, default=0)
        # The counts of a poison task and its neighbours may differ by one, if it made progress before its first kill.
        if most < DEATHS_MAX - 1 or len(self._by_deaths[most]) > 1 or most - 1 in self._by_deaths:
            return None
        return next(iter(self._by_deaths[most]))

    def _is_open(self, run: Run) -> bool:
        """Whether our death would still count against the run's task."""
        state = self._ledger.tasks.resident.get(run.task)
        if state is None or state.done is not None or state.standing is None:
            return False
        return state.standing.epoch == run.epoch and self._poison.counts(state, state.standing)
