"""Keeps track of a handler's asyncio tasks, and estimates how long a replay should wait for each of them.

A *branch* is an asyncio task or a thread that makes operations. It is known by a digest of its arguments, which several
branches may share. *Siblings* are asyncio tasks that run the same function.

Suppose that a handler gathers `notify("ann")` and `notify("bob")`, and that in the replay Bob's branch comes to its
step first. Ann's record is still unused. Her branch may only be slower this time, or a deploy may have removed it. So
`steps/holding.py` may hold an operation until such a record is *due*. Each record says which operation it followed, and
after what delay. It is due once that delay has passed again, with a margin.

Times that end in `_s` are those of the handler loop's clock. A *moment* is the epoch and the timestamp of a stored
entry. A branch also has a *legacy* digest, by which legacy records know it.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - keeps track of the handler's tasks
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
"""The largest margin: how much longer than in the recorded run a branch may take to come to an operation."""
SLOWDOWN_MAX = 20
"""Below `GRACE_S`, the margin is this multiple of the recorded delay, plus `JITTER_S`."""
JITTER_S = 0.02


class Branches:
    """The branches of one run. Only a replay keeps track of which ones are running."""

    def __init__(self, *, is_rerun: bool, now_s: float) -> None:
        self._is_rerun = is_rerun
        self._known: WeakKeyDictionary[asyncio.Task[Any], Branch] = WeakKeyDictionary()
        """The tasks whose digests are fixed, which happens at their first operation."""
        self._tasks: dict[str, set[asyncio.Task[Any] | None]] = defaultdict(set)
        """The tasks by their digest, and also by their legacy digest. None stands for a task in a worker process."""
        self._siblings: set[asyncio.Task[Any]] = set()
        """The tasks that `find_siblings` has found."""
        self._sought: set[object] = set()
        """The functions whose tasks it will look for again in the next turn of the event loop."""
        self._late_s: dict[str, float] = {}
        """By operation id, the time from which the delays of the records after it count, if one of them came late."""
        self.reached_s = {"": now_s}
        """By operation id, when the handler got the outcome. The id "" stands for the start of the run."""

    def of_task(self, task: asyncio.Task[Any]) -> Branch:
        """Return a task's digests as of its first operation, since a coroutine may change its arguments later."""
        if task not in self._known:
            self._known[task] = identity.of_coroutine(task.get_coro())
            self.add(self._known[task], task)
        return self._known[task]

    def add(self, branch: Branch, task: asyncio.Task[Any] | None) -> None:
        """Note that this task runs the branch. None stands for a task in a worker process."""
        if self._is_rerun:
            for digest in branch:
                self._tasks[digest].add(task)

    def find_siblings(self, task: object) -> None:
        """Add the tasks that run the same function as this one, though they have made no operation yet."""
        if not isinstance(task, asyncio.Task) or task not in self._known or task in self._siblings:
            return
        code = _code_of(task)
        if code not in self._sought:
            self._add_tasks_of(code)
            # An eager task runs as it is made, so the siblings after it exist only in the next turn of the event loop.
            self._sought.add(code)
            task.get_loop().call_soon(self._add_tasks_of, code)

    def _add_tasks_of(self, code: object) -> None:
        self._sought.discard(code)
        for task in asyncio.all_tasks():
            if _code_of(task) is code and task not in self._siblings:
                self._siblings.add(task)
                self.add(self._known.get(task) or identity.of_coroutine(task.get_coro()), task)

    def has_silent_sibling(self, task: object) -> bool:
        """Whether a sibling that `find_siblings` has found is still on its way to its first operation."""
        silent = (other for other in self._siblings if other not in self._known and not other.done())
        return isinstance(task, asyncio.Task) and any(_code_of(other) is _code_of(task) for other in silent)

    def is_running(self, digest: str) -> bool:
        """Whether a branch with this digest may still come for its records, or was cancelled on its way to them."""
        return any(task is None or not task.done() or task.cancelled() for task in self._tasks.get(digest, ()))

    def is_unique(self, digest: str) -> bool:
        """Whether this is certainly the digest of only one running branch."""
        tasks = self._tasks.get(digest, ())
        return None not in tasks and sum(task is not None and not task.done() for task in tasks) == 1

    def came(self, record: Record, at_s: float) -> None:
        """Note when the run has come to a record. If it was late, others that follow the same operation may be too."""
        after = record.position.after
        if after in self.reached_s:
            delay_began_s = at_s - record.delay_ms / 1000
            self._late_s[after] = max(self._late_s.get(after, -math.inf), delay_began_s)

    def paced_s(self, pausing: Iterable[Record], moment: Moment) -> float:
        """Return the earliest time at which to deliver an outcome, so that it keeps its pace with pausing branches.

        Suppose that a branch slept for 5 s before its next operation, and that the outcome came 3 s into that pause.
        The replay has the outcome at once, but delivers it 3 s into the pause again.

        Args:
            pausing: the records that followed a pause of their branch.
            moment: when the outcome was recorded.
        """
        paced_s = -math.inf
        for record in pausing:
            if moment < record.ran:
                rest_of_pause_s = stamp_wall_s(record.ran[1]) - stamp_wall_s(moment[1])
                into_pause_s = record.delay_ms / 1000 - rest_of_pause_s
                pause_began_s = self.reached_s.get(record.position.after, -math.inf)
                paced_s = max(paced_s, pause_began_s + into_pause_s)
        return paced_s

    def due_s(self, records: Iterable[Record]) -> float:
        """Return when the last of these records is due. One whose preceding operation has not ended does not count."""
        due_s = -math.inf
        for record in records:
            delay_s = record.delay_ms / 1000
            allowed_s = delay_s + min(GRACE_S, JITTER_S + SLOWDOWN_MAX * delay_s)
            after = record.position.after
            since_s = max(self.reached_s.get(after, -math.inf), self._late_s.get(after, -math.inf))
            due_s = max(due_s, since_s + allowed_s)
        return due_s


def siblings_of(task: asyncio.Task[Any] | None) -> set[asyncio.Task[Any]]:
    """Return the other unfinished tasks that run the same function."""
    if task is None:
        return set()
    return {other for other in asyncio.all_tasks(task.get_loop()) - {task} if _code_of(other) is _code_of(task)}


def _code_of(task: asyncio.Task[Any]) -> object:
    return getattr(task.get_coro(), "cr_code", None)
