"""Trials, which tell a poison task from the tasks that died with it.

**Invariant: a task is quarantined only for a death during its trial.** A task is *on trial* while it is the only
suspect that runs in its process. The process records that before the handler starts, and records the end before another
suspect starts. `poison` reads these notes at a takeover.

A start, a step's result and an intent are replicated before the handler goes on. So a task that kills its process right
after one of them is among the last for which that process wrote anything. These *leads* start first and one at a time,
each for a short trial, and nothing else is claimed meanwhile. One that has run for longer than it
could have taken to kill is cleared. All other tasks then start together.

A task that kills later leaves no such trace, and only the count of deaths tells. One that has seen two is on trial
while no task runs beside it that has seen nearly as many. To bring that about, tasks that have seen three start spread
over a bounded time. Those that have ended or not begun when the process dies again fall behind in the count.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial

from actonce.core.events import Event
from actonce.core.world import World
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce.tasks.poison import DEATHS_MAX, TRIAL_BEGINS, TRIAL_ENDS, Lead, Poison
from actonce_crdt import Note, Step, TaskState

TRIAL_S = 0.1
"""How long a lead's trial lasts after its handler has started, or has replayed a step."""
CLEARING_S_MAX = 0.2
"""It lasts up to this long, if that clears the lead."""
TRIAL_S_MAX = 0.5
"""A lead's trial ends this long after its claim if its handler has not started, as when it waits for its guard."""
LAGGING_S_MAX = 2.0
"""It ends this long after its claim in any case, even if the handler loop lags or it is still being replayed."""
PROBES = 4
"""Round trips to the handler loop before `TRIAL_S` counts. A starting handler makes a few to the engine itself."""
TIMER_SLACK_S = 0.001
"""How early a timer may run."""
LEADS_MAX = 5
"""So many leads of one death are tried. The rest start with all other tasks."""
APART_S = (10.0, 30.0, 90.0, 270.0)
"""The time over which tasks start that have seen `DEATHS_MAX` deaths, one more, and so on."""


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

        self.leads: deque[Lead] = deque()
        """The leads that have not been tried, the likeliest first."""
        self.leads_max = LEADS_MAX
        self._tried = 0
        self._lead = ""
        self._within_s = math.inf
        self._cleared_at = math.inf
        self._lead_claimed_at = 0.0
        self._lead_until = 0.0
        self._probes = 0
        """Calls to the handler loop that have not returned. Until then the lead may not have had its time."""
        self._running_leads: set[Run] = set()

        self.waiting: dict[str, int] = {}
        """Ready tasks that start apart -> their deaths."""
        self._released = ""
        self._next_at = -math.inf
        self._apart_until = -math.inf

    # Leads

    def set_leads(self, leads: Iterable[Lead]) -> None:
        """A process has died, and these tasks are to be tried."""
        self.leads = deque(leads)
        self._tried = 0

    @property
    def has_leads(self) -> bool:
        """Whether a further lead is to be tried."""
        return bool(self.leads) and self._tried < self.leads_max

    @property
    def is_trying(self) -> bool:
        """Whether a lead has its turn, so that nothing else may be claimed."""
        return bool(self._lead)

    def pump(self) -> None:
        """End a lead's turn if it is over."""
        now = self._world.now()
        until = self._lead_claimed_at + LAGGING_S_MAX if self._probes else self._lead_until
        if self._lead and (now + TIMER_SLACK_S >= until or self._ledger.task(self._lead).done is not None):
            if not self._probes and now + TIMER_SLACK_S >= self._cleared_at:
                self._running_leads = {run for run in self._running_leads if run.task != self._lead}
            if self._running_leads:  # no later lead would be the only suspect
                self.leads.clear()
            self._lead = ""
            self._review()
            self._wake()

    def try_lead(self, lead: Lead) -> None:
        """This lead is about to be claimed."""
        self._tried += 1
        self._lead = lead.task
        self._within_s = max(TRIAL_S, lead.within_s)
        self._cleared_at = math.inf
        self._lead_claimed_at = self._world.now()
        self._end_turn_in(TRIAL_S_MAX)

    def handler_began(self, run: Run) -> None:
        """Count a lead's trial from when the handler loop has done all that it was given until now."""
        if run.task == self._lead and run in self._running_leads:
            self._probe(run, PROBES)

    def _probe(self, run: Run, left: int) -> None:
        self._probes += 1
        self._world.runner.after_handlers(partial(self._probed, run, left - 1))

    def _probed(self, run: Run, left: int) -> None:
        self._probes -= 1
        if run.task == self._lead and run in self._running_leads:
            self._cleared_at = self._world.now() + self._within_s
            self._end_turn_in(self._within_s if self._within_s <= CLEARING_S_MAX else TRIAL_S)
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
        """Whether this ready task must wait until `release` returns it."""
        deaths = self._poison.deaths(state)
        is_exempt = task == self._released or state.cancel is not None
        if is_exempt or deaths < DEATHS_MAX or not self._poison.needs_trial(state):
            self.waiting.pop(task, None)
            return False
        if task not in self.waiting:
            apart_s = APART_S[min(deaths - DEATHS_MAX, len(APART_S) - 1)]
            self._apart_until = max(self._apart_until, self._world.now() + apart_s)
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
        if run.task == self._lead:
            self._running_leads.add(run)
        if deaths := self._ledger.task(run.task).deaths:
            self._by_deaths.setdefault(deaths, {})[run] = None
        self._review()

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
        if not self._lead and not self.has_leads:
            self._running_leads.clear()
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
        if self._lead:  # an earlier lead that was not cleared may be a task that kills a little later
            leads = list(self._running_leads)
            return leads[0] if [run.task for run in leads] == [self._lead] else None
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
