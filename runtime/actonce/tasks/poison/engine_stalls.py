"""Records stalls of the engine, and the tasks whose handlers caused them by holding the GIL.

A handler that holds the GIL for seconds, as in one long regular expression, freezes the engine thread too. Peers hear
no heartbeat and take the task over, and the task then freezes them in turn.

The engine counts every tick that comes late, whatever the cause. Only a watchdog outside it (`server/gil_watch.py`) can
tell a held GIL from a stopped or starved process, and it reports with `gil_held`. If it singles out one run, that task
is *blamed*. Otherwise all that it could not rule out are *suspected*. Peers are told of both, and `stall_holds.py`
keeps them from taking such a task over. Only blame counts towards quarantine.

Whatever the cause, a replica that has lately lost a whole contact window in late ticks reports itself as *overloaded*.

The records live in RAM. A replica that restarts learns of such a task at its next stall.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from actonce.core.problems import Problem
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.mesh.wire.messages import HELD_MS_MAX, Stalled
from actonce.model.run import Run
from actonce.model.stalls import StallsStatus
from actonce.storage.ledger import Ledger
from actonce_crdt import Note, TaskState, read_note

log = logging.getLogger("actonce")

STALLS_MAX = 3
"""A task is quarantined once it was blamed under this many claims, and lost each of them without progress."""
WARN_S = 600.0
"""How long `status` warns after a stall."""
SUSPECTED_S = 600.0
"""How long a mere suspicion is remembered. It slows the failover of a task that may be innocent and run for days."""
LATE_SHARE = 0.2
"""Of the contact window: a tick that is so late counts towards overload. A round trip takes several such turns."""
OVERLOAD_WINDOWS = 5
"""Contact windows for which a late tick counts."""
STARVED_TICKS = 3
STARVED_WINDOWS = 20
"""So many late ticks within so many windows show a lasting shortage of CPU. A suspended process has only one."""
TASKS_SHOWN = 5
REPEATS = 100
"""Heartbeats with which a report is repeated, since links may have broken during the stall."""
TASKS_MAX = 4096
"""Tasks with a record. Beyond that the oldest is dropped."""
ADVICE = 'Declare its kind with executor="process", or use a call that releases the GIL.'


@dataclass(slots=True)
class _Record:
    """What this replica knows of the stalls for which one task was blamed or suspected."""

    longest_s: float = 0.0
    kept_until: float = -math.inf
    blamed_under: set[int] = field(default_factory=set)
    """The epochs of the claims under which the task froze a replica for long enough to be taken over."""


def stall_s(settings: Settings) -> float:
    """The shortest delay that counts as a stall."""
    return settings.contact_window_s / 2


class EngineStalls:
    """The stalls of one replica, and what it has heard of those of its peers."""

    def __init__(
        self,
        *,
        world: World,
        settings: Settings,
        name: str,
        ledger: Ledger,
        membership: Membership,
        broadcast: Callable[[Stalled], None],
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._settings = settings
        self._name = name
        self._ledger = ledger
        self._membership = membership
        self._broadcast = broadcast
        self._tell_operator = tell_operator
        self._status = StallsStatus(count=0, seconds=0.0, longest_s=0.0, gil=0, task=None)
        self._ticked = math.inf
        self._late_ticks: list[tuple[float, float]] = []
        """When each recent late tick came, and by how much it was late."""
        self.lost_s = 0.0
        """The sum of those delays."""
        self._latest_late_at = deque([-math.inf] * STARVED_TICKS, maxlen=STARVED_TICKS)
        self._records: dict[str, _Record] = {}
        self._repeats: dict[Stalled, int] = {}
        """A report of our own stall -> with how many more heartbeats it is sent."""
        self._warnings: dict[str, tuple[float, str]] = {}
        """Replica -> when its last stall became known, and the warning."""

    def status(self) -> StallsStatus:
        """The totals, under `stalls` in `/status`."""
        return self._status.copy()

    def warnings(self) -> Iterator[Problem]:
        """The latest GIL stall of each replica, if it is recent."""
        now = self._world.now()
        for name, (at, text) in sorted(self._warnings.items()):
            if now - at < WARN_S:
                yield Problem(f"GIL held: {name}", text)

    def tick(self) -> None:
        """Count this tick if it is late."""
        now = self._world.now()
        late_s = now - self._ticked - self._settings.tick_s
        self._ticked = now
        if late_s >= stall_s(self._settings):
            status = self._status
            status["count"] += 1
            status["seconds"] = round(status["seconds"] + late_s, 3)
            status["longest_s"] = round(max(status["longest_s"], late_s), 3)
        if late_s >= LATE_SHARE * self._settings.contact_window_s:
            self._late_ticks.append((now, late_s))
            self._latest_late_at.append(now)
        starved_until = self._latest_late_at[0] + STARVED_WINDOWS * self._settings.contact_window_s
        self._membership.is_starved = now < starved_until
        if self._late_ticks:
            self._judge_load(now)

    def excuse_next_tick(self) -> None:
        """A test's clock has jumped over ticks on purpose, so the next one is not late."""
        self._ticked = math.inf

    def _judge_load(self, now: float) -> None:
        """An overload begins once a contact window is lost. It ends only when no tick has been late for a while."""
        window_s = self._settings.contact_window_s
        self._late_ticks = [(at, late_s) for at, late_s in self._late_ticks if now - at < OVERLOAD_WINDOWS * window_s]
        self.lost_s = sum(late_s for _, late_s in self._late_ticks)
        if not self._late_ticks:
            self._membership.is_overloaded = False
        elif self.lost_s >= window_s and not self._membership.is_overloaded:
            self._membership.is_overloaded = True
            self._tell_operator(f"this replica is overloaded: its engine has lost {self.lost_s:.1f} s")

    def beat(self) -> None:
        """Repeat recent reports, and forget the tasks that are over or no longer suspected."""
        if not (self._repeats or self._records):
            return
        for report in self._repeats:
            self._broadcast(report)
        self._repeats = {report: left - 1 for report, left in self._repeats.items() if left > 1}
        tasks = self._ledger.tasks.resident
        now = self._world.now()
        self._records = {
            task: record for task, record in self._records.items() if task in tasks and now < record.kept_until
        }

    def gil_held(self, held_s: float, *, runs: Sequence[Run], is_certain: bool, where: str = "") -> None:
        """Record that code in this process has held the GIL, and tell the peers if they may have missed us.

        Args:
            held_s: how long the GIL was held.
            runs: the runs that may have held it.
            is_certain: whether `runs` has just one run, and the evidence points to it.
            where: the file and line at which the holder stood, if known.
        """
        self._status["gil"] += 1
        tasks = sorted(run.task for run in runs)
        if is_certain:
            self._status["task"] = tasks[0]
        if held_s < self._settings.contact_window_s:
            return  # no peer has missed us
        text = _describe(self._name, held_s, tasks, is_certain=is_certain, where=where)
        self._warn(self._name, text, held_s)
        self._world.runner.post(partial(log.warning, "%s", text))
        held_ms = min(HELD_MS_MAX, round(held_s * 1000))
        for run in runs:
            report = Stalled(task=run.task, epoch=run.epoch, held_ms=held_ms, blamed=is_certain)
            self._remember(report)
            self._repeats[report] = REPEATS
            self._broadcast(report)

    def heard(self, name: str, report: Stalled) -> None:
        """Record a stall that a peer reports of itself. Reports are repeated, so only a new one causes a warning."""
        if report.task in self._ledger.tasks.resident and self._remember(report) and report.blamed:
            held_s = report.held_ms / 1000
            self._warn(name, _describe(name, held_s, [report.task], is_certain=True), held_s)

    def _remember(self, report: Stalled) -> bool:
        """Add a report to the record of its task. Returns whether it says anything new."""
        record = self._records.setdefault(report.task, _Record())
        if len(self._records) > TASKS_MAX:
            del self._records[next(iter(self._records))]
        held_s = report.held_ms / 1000
        is_new = held_s > record.longest_s
        record.longest_s = max(record.longest_s, held_s)
        kept_until = math.inf if report.blamed else self._world.now() + SUSPECTED_S + held_s
        record.kept_until = max(record.kept_until, kept_until)
        if report.blamed and held_s >= self._takeover_s:
            is_new = is_new or report.epoch not in record.blamed_under
            epochs = sorted({*record.blamed_under, report.epoch})
            # One more than a verdict needs is kept, since `verdict` does not count the current claim.
            record.blamed_under = set(epochs[-(STALLS_MAX + 1) :])
        return is_new

    def _warn(self, name: str, text: str, held_s: float) -> None:
        self._tell_operator(text)
        if held_s >= self._takeover_s:
            self._warnings[name] = (self._world.now(), text)

    @property
    def _takeover_s(self) -> float:
        """How long a replica must be silent before its peers take its tasks over."""
        return self._settings.suspicion_s + self._settings.grace_s

    def longest_s(self, task: str) -> float:
        """The longest stall for which this task was blamed or suspected; 0 for none."""
        record = self._records.get(task)
        return record.longest_s if record is not None else 0.0

    def verdict(self, task: str, state: TaskState, epoch: int) -> str | None:
        """Why the task is quarantined instead of running under the claim of this epoch, or None."""
        record = self._records.get(task)
        if record is None:
            return None
        # Progress, and an operator's retry, wipe out the blame under earlier claims.
        since = max(progress_epoch(self._ledger, task), state.reopen.epoch + 1 if state.reopen else 0)
        count = sum(since <= blamed < epoch for blamed in record.blamed_under)
        if count < STALLS_MAX:
            return None
        return (
            f"set aside: it froze its replica {count} times by holding the GIL, for up to {record.longest_s:.1f} s, "
            f"and lost its claim each time. {ADVICE} Then run `actonce dead retry`."
        )


def progress_epoch(ledger: Ledger, task: str) -> int:
    """The epoch of the latest claim under which a step finished or an effect was intended; 0 for none."""
    state = ledger.state
    # Loose notes have the epoch 0, and so show no progress. Nor does a `BOUND` note, which only assigns a step's label.
    epochs = [step.epoch for step in state.steps_of(task) if read_note(step)[0] is not Note.BOUND]
    intents = (state.effects[key].intent for key in state.effects_of(task))
    return max([*epochs, *(intent.epoch for intent in intents if intent is not None)], default=0)


def some_of(tasks: Sequence[str]) -> str:
    """Name the first `TASKS_SHOWN` of these tasks, and count the rest, for a warning."""
    more = f" and {len(tasks) - TASKS_SHOWN} more" if len(tasks) > TASKS_SHOWN else ""
    return ", ".join(tasks[:TASKS_SHOWN]) + more


def _describe(replica: str, held_s: float, tasks: Sequence[str], *, is_certain: bool, where: str = "") -> str:
    location = f", at {where}" if where else ""
    fact = f"held the GIL for {held_s:.1f} s on {replica}{location}"
    consequence = "The replica was frozen meanwhile, and its peers may have declared it dead."
    if is_certain:
        return f"task {tasks[0]} {fact}. {consequence} {ADVICE}"
    running = f"It may be one of these tasks: {some_of(tasks)}." if tasks else "No handler was running."
    return f"unidentified code {fact}. {consequence} {running} Move such work to another process."
