"""The asyncio tasks that a handler has started, and when they can be expected to come for their records."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from collections.abc import Iterable
from typing import Any
from weakref import WeakKeyDictionary

from actonce.features.replay import identity
from actonce.features.replay.identity import Branch
from actonce.features.replay.recorded import Moment
from actonce.features.replay.records import Record
from actonce_crdt import stamp_wall_s

GRACE_S = 10.0
"""How much longer than in the recorded run a branch may take to come to an operation."""
SLOWDOWN_MAX = 20
JITTER_S = 0.02


class Branches:
    """The branches of one run. Only a rerun keeps track of them."""

    def __init__(self, *, is_rerun: bool, now_s: float) -> None:
        self._is_rerun = is_rerun
        self._known: WeakKeyDictionary[asyncio.Task[Any], Branch] = WeakKeyDictionary()
        self._tasks: dict[str, set[asyncio.Task[Any] | None]] = defaultdict(set)
        """By both digests. None stands for a task in a worker process."""
        self._found: set[asyncio.Task[Any]] = set()
        self._late_s: dict[str, float] = {}
        self.reached_s = {"": now_s}
        """When the handler got the outcome of each operation."""

    def of_task(self, task: asyncio.Task[Any]) -> Branch:
        """Its digests as of its first operation, since a coroutine may change its arguments."""
        if task not in self._known:
            self._known[task] = identity.of_coroutine(task.get_coro())
            self.add(self._known[task], task)
        return self._known[task]

    def add(self, branch: Branch, task: asyncio.Task[Any] | None) -> None:
        """This branch exists."""
        for digest in branch if self._is_rerun else ():
            self._tasks[digest].add(task)

    def find_siblings(self, task: object) -> None:
        """Add the tasks that run the same function as this one, though they have made no operation yet."""
        if isinstance(task, asyncio.Task) and task in self._known and task not in self._found:
            for other in asyncio.all_tasks():
                if _code_of(other) is _code_of(task) and other not in self._found:
                    self._found.add(other)
                    self.add(self._known.get(other) or identity.of_coroutine(other.get_coro()), other)

    def has_silent_sibling(self, task: object) -> bool:
        """Whether one of those is still on its way to its first operation."""
        silent = (other for other in self._found if other not in self._known and not other.done())
        return isinstance(task, asyncio.Task) and any(_code_of(other) is _code_of(task) for other in silent)

    def is_running(self, digest: str) -> bool:
        """Whether such a branch may still come for its records, or was cancelled on its way."""
        return any(task is None or not task.done() or task.cancelled() for task in self._tasks.get(digest, ()))

    def is_unique(self, digest: str) -> bool:
        """Whether this is certainly the digest of only one running branch."""
        tasks = self._tasks.get(digest, ())
        return None not in tasks and sum(task is not None and not task.done() for task in tasks) == 1

    def came(self, record: Record, at_s: float) -> None:
        """If a record was claimed late, the others that follow the same operation may be as late."""
        after = record.position.after
        if after in self.reached_s:
            self._late_s[after] = max(self._late_s.get(after, -math.inf), at_s - record.delay_ms / 1000)

    def paced_s(self, pausing: Iterable[Record], moment: Moment) -> float:
        """When an outcome comes as far into the pauses before these records as it did at its recorded moment."""
        paced_s = -math.inf
        for record in pausing:
            if moment < record.ran:
                into_s = record.delay_ms / 1000 - (stamp_wall_s(record.ran[1]) - stamp_wall_s(moment[1]))
                paced_s = max(paced_s, self.reached_s.get(record.position.after, -math.inf) + into_s)
        return paced_s

    def due_s(self, records: Iterable[Record]) -> float:
        """When the last of these should have come, of those whose predecessor has ended."""
        due_s = -math.inf
        for record in records:
            delay_s = record.delay_ms / 1000
            allowed_s = delay_s + min(GRACE_S, JITTER_S + SLOWDOWN_MAX * delay_s)
            since_s = max(times.get(record.position.after, -math.inf) for times in (self.reached_s, self._late_s))
            due_s = max(due_s, since_s + allowed_s)
        return due_s


def siblings_of(task: asyncio.Task[Any] | None) -> set[asyncio.Task[Any]]:
    """Return the other unfinished tasks that run the same function."""
    if task is None:
        return set()
    return {other for other in asyncio.all_tasks(task.get_loop()) - {task} if _code_of(other) is _code_of(task)}


def _code_of(task: asyncio.Task[Any]) -> object:
    return getattr(task.get_coro(), "cr_code", None)
