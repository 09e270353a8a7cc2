"""Finds the time limits that a handler has put around an operation, and lets them go on in a replay.

Suppose that a handler waits for a signal inside `asyncio.timeout(60)`, and its replica dies after 50 s. The replay
enters that block again, and would get another 60 s. So it moves the timer forward by the time that has been used up.

Such timers exist only in RAM, and no library lists them. But a suspended coroutine refers to its open `with` blocks and
its local variables, and `gc.get_referents` shows those. So this module follows a task's chain of awaits, and looks for
timers in each coroutine that is not Actonce's own.

`features/steps/api.py` and `features/steps/caught.py` call it. A *stamp* is the timestamp of a stored entry, and a
*moment* is a pair of an epoch and a stamp. A *label* is the id of a step or a wait.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - finds the timers of asyncio
import gc
import math
import sys
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable, Iterator
from contextlib import suppress
from itertools import zip_longest
from types import CellType, FunctionType, MethodType
from typing import Any

import anyio
import anyio.abc

from actonce.features.replay.recorded import Moment, Recorded, StepOutcome, start_of_wait
from actonce_crdt import stamp_wall_s

GRACE_S = 1.0
"""What a resumed wait keeps of its timer, to find an answer that came while no replica had the task."""
STEP_S_MIN = 0.05
"""A shorter step is not worth a search for timers."""

Timer = asyncio.Timeout | anyio.CancelScope | asyncio.TimerHandle


class Timers:
    """The pending timers of some asyncio tasks."""

    def __init__(self, timers: Iterable[Timer] = ()) -> None:
        self._timers = list(timers)

    @classmethod
    async def around(cls, main: object) -> Timers:
        """Return the timers of the current task, and of the handler's own task `main`, which may be waiting for it."""
        tasks = [task for task in dict.fromkeys((asyncio.current_task(), main)) if isinstance(task, asyncio.Task)]
        loop = asyncio.get_running_loop()
        found: asyncio.Future[Timers] = loop.create_future()

        def scan() -> None:
            if not found.done():
                distinct = {id(timer): timer for task in tasks for timer in _timers_of(task)}
                found.set_result(cls(distinct.values()))

        loop.call_soon(scan)  # a coroutine shows nothing while it runs, so the current task must be suspended first
        return await found

    def left_s(self) -> float:
        """The time until the first of them expires."""
        return min(map(_deadline, self._timers), default=math.inf) - asyncio.get_running_loop().time()

    def advance(self, elapsed_s: float, *, keep_s: float, counted: dict[Timer, float]) -> None:
        """Move each timer forward by the time that a wait has lasted in earlier runs. A `TimerHandle` cannot be moved.

        Args:
            keep_s: the least time that is left afterwards.
            counted: how far each timer has been moved for other waits, which may have overlapped with this one.
        """
        now = asyncio.get_running_loop().time()
        for timer in self._timers:
            uncounted_s = elapsed_s - counted.get(timer, 0.0)
            available_s = _deadline(timer) - now - keep_s
            seconds = max(0.0, min(uncounted_s, available_s))
            counted[timer] = counted.get(timer, 0.0) + seconds
            if isinstance(timer, anyio.CancelScope):
                timer.deadline -= seconds
            elif isinstance(timer, asyncio.Timeout) and _deadline(timer) < math.inf:
                with suppress(RuntimeError):  # its block has ended, or has not begun
                    timer.reschedule(_deadline(timer) - seconds)


class Surroundings:
    """What may cancel the wait that the current task is about to begin.

    The attributes are filled in by the next turn of the event loop, so the search does not delay that task.
    """

    def __init__(self, main: object) -> None:
        self.has_timer = False
        self.may_be_cancelled = True
        """The wait is in a task group or a cancel scope, or nothing is known yet."""
        tasks = [task for task in dict.fromkeys((asyncio.current_task(), main)) if isinstance(task, asyncio.Task)]
        asyncio.get_running_loop().call_soon(self._scan, tasks)

    def _scan(self, tasks: list[asyncio.Task[Any]]) -> None:
        coroutines = [coroutine for task in tasks for coroutine in _handler_chain(task)]
        managers = (manager for coroutine in coroutines for manager in _open_managers(gc.get_referents(coroutine)))
        groups = asyncio.TaskGroup | anyio.abc.TaskGroup | anyio.CancelScope
        self.has_timer = any(timer for task in tasks for timer in _timers_of(task))
        self.may_be_cancelled = any(isinstance(manager, groups) for manager in managers)


class ResumedTimers:
    """Lets the timers around an operation go on in a replay, so that they cancel again what they cancelled before."""

    def __init__(self, recorded: Recorded, *, retried_stamp: int, main: Callable[[], object]) -> None:
        self._recorded = recorded
        self._retried_stamp = retried_stamp
        """When the task was last retried after a failure. The time before that does not count."""
        self._main = main
        """Returns the handler's own asyncio task."""
        self._counted: dict[Timer, float] = {}

    def elapsed_s(self, began_stamp: int, wall_s: float) -> float:
        """How long a wait has lasted. A retry after a failure gets its time anew."""
        return wall_s - stamp_wall_s(max(began_stamp, self._retried_stamp))

    async def resume(self, began_stamp: int, wall_s: float) -> None:
        """Move the timers around an open wait forward by the time that it has lasted."""
        timers = await Timers.around(self._main())
        timers.advance(self.elapsed_s(began_stamp, wall_s), keep_s=GRACE_S, counted=self._counted)

    async def count_step(self, outcome: StepOutcome, caller: object, *, is_alone: bool) -> None:
        """Account for the recorded duration of a step, since a replayed step takes no time.

        If the step ran alone, its timers are moved forward. If it ran beside others and has outlasted a timer, its
        outcome is held back until that timer has fired.

        Args:
            caller: the asyncio task that has made the step; None for a thread or a worker process.
        """
        if outcome.duration_s < STEP_S_MIN or caller is None:
            return
        if not is_alone:
            waiting_task = self._main() if caller is asyncio.current_task() else caller
            timers = await Timers.around(waiting_task)
            left_s = timers.left_s()
            if left_s < outcome.duration_s:
                await asyncio.sleep(left_s + STEP_S_MIN)
        elif outcome.moment[1] > self._retried_stamp:
            timers = await Timers.around(caller)
            timers.advance(outcome.duration_s, keep_s=GRACE_S, counted={})

    async def expire(self, label: str, caller: object, lasted_s: float, cancelled: Moment) -> float:
        """Move the timers forward by the time after which an earlier run has cancelled a call.

        Return the time until the next timer fires.

        Args:
            lasted_s: how long the call had lasted. For a wait, that is computed from the record of its start instead.
        """
        began = self._recorded.results.get(start_of_wait(label))
        if began is not None:
            lasted_s = stamp_wall_s(cancelled[1]) - stamp_wall_s(began.stamp)
        timers = await Timers.around(caller if began is None else self._main())
        timers.advance(lasted_s, keep_s=0.0, counted=self._counted)
        left_s = timers.left_s()
        timers_of_main = await Timers.around(self._main())
        return min(left_s, timers_of_main.left_s())


def _timers_of(task: asyncio.Task[Any]) -> Iterator[Timer]:
    """Yield the pending timers of a suspended task."""
    for coroutine in _handler_chain(task):
        for timer in _held_by(coroutine):
            if _deadline(timer) < math.inf:
                yield timer


def _handler_chain(task: asyncio.Task[Any]) -> Iterator[object]:
    """Yield the coroutines that a task is suspended in, except Actonce's own and `asyncio.sleep`, which is no limit."""
    for coroutine in _await_chain(task.get_coro()):
        frame = getattr(coroutine, "cr_frame", None) or getattr(coroutine, "ag_frame", None)
        if frame is None or frame.f_code is asyncio.sleep.__code__:
            continue
        if not str(frame.f_globals.get("__name__")).startswith("actonce."):
            yield coroutine


def _await_chain(awaited: object) -> Iterator[object]:
    """Yield a coroutine, then the one that it awaits, and so on up to a future."""
    seen: set[int] = set()
    while awaited is not None and id(awaited) not in seen and not asyncio.isfuture(awaited):
        seen.add(id(awaited))
        yield awaited
        links = (getattr(awaited, name, None) for name in ("cr_await", "ag_await", "gi_yieldfrom"))
        # A wrapper that drives a coroutine by hand has no such link, but it refers to that coroutine.
        referents = gc.get_referents(awaited)
        driven = (held for held in referents if isinstance(held, Generator | AsyncGenerator | Coroutine))
        awaited = next((link for link in links if link is not None), None) or next(driven, None)


def _held_by(coroutine: object) -> Iterator[Timer]:
    """Yield the timers in a coroutine's local variables and open `with` blocks."""
    held = gc.get_referents(coroutine)
    in_cells = gc.get_referents(*(cell for cell in held if isinstance(cell, CellType)))  # as in `asyncio.wait`
    # uvloop's handle has the methods of asyncio's, but is no subclass of it.
    uvloop_handle = getattr(sys.modules.get("uvloop.loop"), "TimerHandle", asyncio.TimerHandle)
    yield from (handle for handle in (*held, *in_cells) if isinstance(handle, (asyncio.TimerHandle, uvloop_handle)))
    for manager in _open_managers(held):
        if isinstance(manager, asyncio.Timeout | anyio.CancelScope):
            yield manager
        elif (generator := getattr(manager, "__dict__", {}).get("gen")) is not None:
            # A `@contextmanager` such as `anyio.fail_after` keeps its timer inside its generator.
            yield from _held_by(generator)


def _open_managers(held: list[object]) -> Iterator[object]:
    """Yield what may be the context managers of a coroutine's open `with` blocks, given all that it refers to.

    A `with` block holds its exit as a function that its object follows, or else as a bound method.
    """
    for referent, following in zip_longest(held, held[1:]):
        if isinstance(referent, MethodType):
            yield referent.__self__
        elif isinstance(referent, FunctionType) and referent.__name__ in ("__exit__", "__aexit__"):
            yield following


def _deadline(timer: Timer) -> float:
    """Return when a timer fires, by the loop's clock, or infinity if it is not pending."""
    if isinstance(timer, anyio.CancelScope):
        return timer.deadline
    if isinstance(timer, asyncio.Timeout):
        when = timer.when()
        return math.inf if when is None or timer.expired() else when
    return math.inf if timer.cancelled() else timer.when()
