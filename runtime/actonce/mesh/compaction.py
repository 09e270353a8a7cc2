"""Compaction: floors, log truncation and snapshots keep a replica small. For safety see `actonce_crdt.compaction`.

The replica ranked first is the *keeper*. While in contact with all members in play, it raises the floor (the compaction
watermark) to `forget_after_s` ago. Every replica truncates its own log regardless of contact. The log of a replica
absent for `forget_after_s` is truncated by the replica ranked first for it. Two replicas doing the same concurrently
only waste work.

A log is processed in a *pass*: from its front, `FRONT` entries per turn, with live entries copied to the end of our own
log. A pass starts when the log has doubled in entries or bytes since the last one, or `forget_after_s` after it. Each
entry is thus copied a bounded number of times, and a log stays within about twice its live size, or four times while it
grows fast. A turn blocks the loop only for `FRONT` entries, or `KEEP_UP` times the number that arrived meanwhile.

A finished task is kept for its retention, plus at most `forget_after_s` and a few passes. A replica absent for longer
than `forget_after_s` rejoins normally, but tasks that only it had received are *late*.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import islice

from actonce.core.ownership import owner
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.model.agent import Agent
from actonce.model.reclaim import RECLAIM
from actonce.storage.ledger import Ledger
from actonce_crdt import AUTHORS_MAX, Cell, CellState, Cut, Rules, TaskState, Unfinished, next_floor

FRONT = 256
"""Entries of a log that one turn goes through, at least."""
KEEP_UP = 4
"""A turn processes this multiple of the entries added since the last turn, if that exceeds `FRONT`.

A pass that admitted half as many entries as it processed would leave the log as long as before.
"""
FRONT_MAX = 2048
"""At most, so that no turn takes long."""
PASS_MIN = 512
"""Shorter logs are compacted only when the floor has risen."""
PASS_BYTES_MIN = 4 * 1024 * 1024
"""Minimum bytes written before the size of our own log triggers a pass."""
STEPS_A_FORGET = 8
"""How often the floor is raised within `forget_after_s`."""
SNAPSHOT_BYTES_MIN = 1024 * 1024
"""Minimum journal growth since the last snapshot before another is taken."""

EXPIRED_BYTES_MIN = 4 * 1024 * 1024
"""Expired values are removed only once memory holds this much, half its limit."""
EXPIRED_S = 120.0
"""How long expired values are kept in any case, because a reader's clock may be behind."""


@dataclass(slots=True)
class Pass:
    """One compaction pass over a log."""

    log: str
    left: int
    """Entries present when the pass began that it has not processed yet."""
    seen: int
    """Entries in it after the last turn."""
    written: int
    """Bytes that we had written when it began."""


class Compactor:
    """Runs compaction on one replica."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        agent: Agent,
        ledger: Ledger,
        membership: Membership,
        keeper: str,
        *,
        wall: Callable[[], float],
        unfinished: Callable[[], Iterable[str]],
    ) -> None:
        """
        Args:
            keeper: our journal, written ``name/journal``.
            wall: what time it is by the replicas together.
            unfinished: the tasks without an outcome.
        """
        self._world = world
        self._settings = settings
        self._agent = agent
        self._ledger = ledger
        self._membership = membership
        self._keeper = keeper
        self._wall = wall
        self._unfinished = unfinished
        self._scan_at = world.now()
        self._pass: Pass | None = None
        self._size: dict[str, int] = {}
        """Log -> its length after the last pass."""
        self._passed: dict[str, tuple[int, float]] = {}
        """Log -> the floor at the last pass, and when that was."""
        self._heavy_at = PASS_BYTES_MIN
        """Bytes that we will have written once our own log has doubled by them: a value in memory that is written anew
        with each task leaves few entries, and 64 KiB in each."""
        self._absent: dict[str, float] = {}
        """Logs whose replica is not in play -> since when, on our clock."""
        self._needed: frozenset[str] = frozenset()
        self._ahead = deque[float](maxlen=STEPS_A_FORGET + 1)
        """By how much wall time was ahead of our clock, once a step."""
        self._read_at = -math.inf
        self.passes = 0
        self.forgotten = 0
        """Tasks whose last entries in a log went, by our own hand."""

    @property
    def until(self) -> int:
        """The stamp of the lowest floor that counts; 0 for none."""
        return min((floor.until for floor in self._ledger.state.floors), default=0)

    def tick(self, *, acting: bool) -> None:
        """Time passed. `acting`: we are in contact with all in play."""
        now = self._world.now()
        if self._pass is not None:
            self._go_on(self._pass)
        elif now >= self._scan_at:
            self._scan_at = now + min(60.0, self._settings.forget_after_s / STEPS_A_FORGET / 4)
            self._watch(now)
            if acting:
                time = self._time(now)
                self._raise_floor(time)
                self._take_expired_away(time)
            self._pass = self._next_pass(now, acting)
        if self._ledger.journal_bytes > max(SNAPSHOT_BYTES_MIN, 2 * self._ledger.snapshot_bytes):
            self._ledger.snapshot()

    def _time(self, now: float) -> float:
        """The replicas' common time in unix seconds. Call only while in contact; otherwise it is just our own clock.

        A forward jump counts only after lasting `forget_after_s`. The replicas that would outvote a wrong clock may be
        partitioned, or someone may be testing a date, and forgetting is irreversible.
        """
        ahead = self._wall() - now
        if now - self._read_at >= self._settings.forget_after_s / STEPS_A_FORGET:
            self._read_at = now
            self._ahead.append(ahead)
        return now + min(ahead, *self._ahead)

    # The floor

    def _raise_floor(self, time: float) -> None:
        if not self._is_ours("floor"):
            return
        until = self._stamp(time - self._settings.forget_after_s)
        if until < self._highest() + self._stamp(self._settings.forget_after_s / STEPS_A_FORGET):
            return
        if not self._is_anything_older(until):
            return
        ledger = self._ledger
        tasks = (_unfinished(ledger.state.tasks[task]) for task in self._unfinished())
        floor = next_floor(
            stamp=self._stamp(time),
            author=ledger.name,
            keeper=self._keeper,
            until=until,
            unfinished=(one for one in tasks if one),
            floors=ledger.state.floors,
        )
        if floor is not None:
            ledger.write(floor)

    def _is_anything_older(self, until: int) -> bool:
        """Whether any log begins with an entry below it: a floor under all that there is would change nothing."""
        state = self._ledger.state
        document = self._ledger.document
        first = (state.get(entry) for log in document.logs() for entry in document.front(log, 1))
        return any(record.stamp <= until for record in first if record is not None)

    def _highest(self) -> int:
        return max((floor.until for floor in self._ledger.state.floors), default=0)

    def _is_ours(self, what: str) -> bool:
        members = self._membership.in_play()
        return owner(what, members, lambda member: True) == self._membership.me

    def _stamp(self, seconds: float) -> int:
        return max(0, int(seconds * 1000)) << 16

    # Memory

    def _take_expired_away(self, time: float) -> None:
        """Write deletions for expired values, which take up space until they are replaced."""
        ledger = self._ledger
        cells = self._ledger.state.cells
        if ledger.state.cell_bytes < EXPIRED_BYTES_MIN or not self._is_ours("expired"):
            return
        now_ms = int((time - EXPIRED_S) * 1000)
        over = (key for key, state in cells.items() if _has_expired(state, now_ms))
        for key in list(islice(over, FRONT_MAX)):
            present = cells[key]
            task = cells[key].live[0].task
            stamp = present.later(ledger.name, ledger.stamp())
            ledger.write(Cell(key, stamp, ledger.name, b"", present.context(), 0, task))

    # Logs

    def _watch(self, now: float) -> None:
        here = {member.name for member in self._membership.in_play()}
        for log in self._ledger.document.logs():
            if log in here:
                self._absent.pop(log, None)
            else:
                self._absent.setdefault(log, now)

    def _next_pass(self, now: float, acting: bool) -> Pass | None:
        logs = [] if self._ledger.read_only else [self._ledger.name]
        if acting:
            gone = [log for log, since in self._absent.items() if self._is_gone(log, now - since)]
            logs += sorted(log for log in gone if self._is_ours(f"log/{log}"))
        for log in logs:
            count = self._ledger.document.count(log)
            heavy = log == self._ledger.name and self._ledger.written_bytes >= self._heavy_at
            grown = heavy or count >= max(PASS_MIN, 2 * self._size.get(log, 0))
            floor, at = self._passed.get(log, (0, -math.inf))
            raised = self.until > floor and now - at >= self._settings.forget_after_s
            if count and (grown or raised):
                self._passed[log] = (self.until, now)
                self._needed = frozenset(self._named_by_others())
                self.passes += 1
                return Pass(log, count, count, self._ledger.written_bytes)
        return None

    def _is_gone(self, log: str, absent_s: float) -> bool:
        """For `forget_after_s`: while we were there, or by what it wrote last, as we may be restarted each day."""
        if absent_s < self._settings.forget_after_s / STEPS_A_FORGET:
            return False
        last = (self._ledger.state.get(entry) for entry in self._ledger.document.last(log))
        silent = all(record.stamp <= self.until for record in last if record is not None)
        return silent or absent_s >= self._settings.forget_after_s

    def _go_on(self, under_way: Pass) -> None:
        present = self._ledger.document.count(under_way.log)
        keep_up = min(KEEP_UP * max(0, present - under_way.seen), FRONT_MAX)
        count = min(max(FRONT, keep_up), under_way.left, present)
        if count:
            rules = Rules(self._retention, self._is_needed)
            cut = Cut(under_way.log, self._ledger.stamp(), self._ledger.name)
            self.forgotten += len(self._ledger.compact(under_way.log, count, rules, cut))
            under_way.left -= count
            under_way.seen = self._ledger.document.count(under_way.log)
        if not count or not under_way.left:
            self._size[under_way.log] = self._ledger.document.count(under_way.log)
            if under_way.log == self._ledger.name:  # what is alive in it was written anew meanwhile
                written = self._ledger.written_bytes
                self._heavy_at = written + max(PASS_BYTES_MIN, written - under_way.written)
            self._pass = None

    # What may be forgotten

    def _retention(self, task: str) -> int:
        spec = self._agent.tasks.get(_kind(self._ledger.state.tasks.get(task), task))
        kept_s = spec.retention_s if spec is not None else None
        kept_s = self._settings.retention_s if kept_s is None else kept_s
        return self._stamp(kept_s) if kept_s != math.inf else 1 << 63

    def _is_needed(self, task: str) -> bool:
        """Whether an unfinished or retryable task needs this task's outcome, or would start it again."""
        state = self._ledger.state.tasks.get(task)
        if task in self._needed or task.startswith(f"{RECLAIM}/"):  # these tasks number the permit sessions
            return True
        if self._ledger.is_blocked(task):
            return True
        parent = state.task.parent if state is not None and state.task is not None else ""
        over = self._ledger.state.tasks.get(parent) if parent else None
        if over is not None and over.task is not None and (over.done is None or not over.done.ok):
            return True
        return self._is_above_mark(task)

    def _named_by_others(self) -> Iterable[str]:
        """The predecessors of unfinished or retryable tasks.

        Retryable ones count only for their retention. Otherwise a chain of failed tasks would never be forgotten.
        """
        for key, state in self._ledger.state.tasks.items():
            if state.task is None or not state.task.after:
                continue
            done = state.done
            if done is None or (not done.ok and done.stamp + self._retention(key) > self.until):
                yield from state.task.after

    def _is_above_mark(self, task: str) -> bool:
        """Whether this is an occurrence above its schedule's mark. Without its task it would rerun after a restart."""
        for name, schedule in self._agent.schedules.items():
            if task.startswith(f"{schedule.kind}:"):
                mark = self._ledger.state.marks.get(name)
                return mark is None or task > schedule.task(mark.slot)
        return False


def _has_expired(state: CellState, now_ms: int) -> bool:
    """Whether all that is there has expired, or was taken away, and something still takes room."""
    expired = any(cell.value and 0 < cell.expires_ms <= now_ms for cell in state.live)
    return expired and not state.values(now_ms) and len(state.context()) <= AUTHORS_MAX


def _kind(state: TaskState | None, task: str) -> str:
    if state is not None and state.task is not None:
        return state.task.kind
    return task.partition("/")[0]


def _unfinished(state: TaskState) -> Unfinished | None:
    if state.task is None or state.done is not None:
        return None
    stamp = state.task.stamp
    return Unfinished(state.task.key, stamp, max(stamp, state.reopen.stamp if state.reopen is not None else 0))
