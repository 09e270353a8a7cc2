"""Finds the time limits that a handler has put around an operation, such as `asyncio.timeout`.

They exist only in RAM, and no library lists them. A suspended coroutine does refer to its open `with` blocks and its
local variables, which the garbage collector's interface shows.
"""

from __future__ import annotations

import asyncio
import gc
import math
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
        """Those of the current task, and of the handler's own task `main`, which may be waiting for it."""
        tasks = [one for one in dict.fromkeys((asyncio.current_task(), main)) if isinstance(one, asyncio.Task)]
        loop = asyncio.get_running_loop()
        found: asyncio.Future[Timers] = loop.create_future()

        def scan() -> None:  # later, since a coroutine shows nothing while it runs
            if not found.done():
                found.set_result(cls({id(one): one for task in tasks for one in _timers_of(task)}.values()))

        loop.call_soon(scan)
        return await found

    def left_s(self) -> float:
        """The time until the first of them expires."""
        return min(map(_deadline, self._timers), default=math.inf) - asyncio.get_running_loop().time()

    def advance(self, elapsed_s: float, *, keep_s: float, counted: dict[Timer, float]) -> None:
        """Count the time that a wait has lasted in earlier runs. That is not possible for a plain `TimerHandle`.

        Args:
            keep_s: the least time that is left afterwards.
            counted: what each timer has counted for other waits, which may have overlapped with this one.
        """
        now = asyncio.get_running_loop().time()
        for timer in self._timers:
            seconds = max(0.0, min(elapsed_s - counted.get(timer, 0.0), _deadline(timer) - now - keep_s))
            counted[timer] = counted.get(timer, 0.0) + seconds
            if isinstance(timer, anyio.CancelScope):
                timer.deadline -= seconds
            elif isinstance(timer, asyncio.Timeout) and _deadline(timer) < math.inf:
                with suppress(RuntimeError):  # its block has ended, or has not begun
                    timer.reschedule(_deadline(timer) - seconds)


class Surroundings:
    """What may cancel the wait that the current task is about to begin. It is found without delaying that task."""

    def __init__(self, main: object) -> None:
        self.has_timer = False
        self.may_be_cancelled = True
        """It is in a task group or a cancel scope, or nothing is known yet."""
        tasks = [one for one in dict.fromkeys((asyncio.current_task(), main)) if isinstance(one, asyncio.Task)]
        asyncio.get_running_loop().call_soon(self._scan, tasks)

    def _scan(self, tasks: list[asyncio.Task[Any]]) -> None:
        coroutines = [one for task in tasks for one in _handler_chain(task)]
        managers = (one for coroutine in coroutines for one in _open_managers(gc.get_referents(coroutine)))
        groups = asyncio.TaskGroup | anyio.abc.TaskGroup | anyio.CancelScope
        self.has_timer = any(timer for task in tasks for timer in _timers_of(task))
        self.may_be_cancelled = any(isinstance(one, groups) for one in managers)


class ResumedTimers:
    """Lets the timers around a wait go on in a rerun, and has them end again what they have ended before."""

    def __init__(self, recorded: Recorded, *, retried_stamp: int, main: Callable[[], object]) -> None:
        self._recorded = recorded
        self._retried_stamp = retried_stamp
        self._main = main
        self._counted: dict[Timer, float] = {}

    def elapsed_s(self, began_stamp: int, wall_s: float) -> float:
        """How long a wait has lasted. A retry after a failure gets its time anew."""
        return wall_s - stamp_wall_s(max(began_stamp, self._retried_stamp))

    async def resume(self, began_stamp: int, wall_s: float) -> None:
        """Count the time that an open wait has lasted."""
        timers = await Timers.around(self._main())
        timers.advance(self.elapsed_s(began_stamp, wall_s), keep_s=GRACE_S, counted=self._counted)

    async def count_step(self, outcome: StepOutcome, caller: object, *, is_alone: bool) -> None:
        """A replayed step takes no time. Count what it took, and let a timer fire that it has outlasted."""
        if outcome.duration_s < STEP_S_MIN or caller is None:
            return
        if not is_alone:
            timers = await Timers.around(self._main() if caller is asyncio.current_task() else caller)
            if (left_s := timers.left_s()) < outcome.duration_s:
                await asyncio.sleep(left_s + STEP_S_MIN)
        elif outcome.moment[1] > self._retried_stamp:
            (await Timers.around(caller)).advance(outcome.duration_s, keep_s=GRACE_S, counted={})

    async def expire(self, label: str, caller: object, lasted_s: float, cancelled: Moment) -> float:
        """Count the time after which a call was cancelled. Returns the time until the next timer fires."""
        began = self._recorded.results.get(start_of_wait(label))
        if began is not None:
            lasted_s = stamp_wall_s(cancelled[1]) - stamp_wall_s(began.stamp)
        timers = await Timers.around(caller if began is None else self._main())
        timers.advance(lasted_s, keep_s=0.0, counted=self._counted)
        return min(timers.left_s(), (await Timers.around(self._main())).left_s())


def _timers_of(task: asyncio.Task[Any]) -> Iterator[Timer]:
    return (one for coroutine in _handler_chain(task) for one in _held_by(coroutine) if _deadline(one) < math.inf)


def _handler_chain(task: asyncio.Task[Any]) -> Iterator[object]:
    for coroutine in _await_chain(task.get_coro()):
        frame = getattr(coroutine, "cr_frame", None) or getattr(coroutine, "ag_frame", None)
        if frame is None or frame.f_code is asyncio.sleep.__code__:
            continue
        if not str(frame.f_globals.get("__name__")).startswith("actonce."):
            yield coroutine


def _await_chain(awaited: object) -> Iterator[object]:
    """From a task's coroutine to what it waits for, also through wrappers that drive a coroutine by hand."""
    seen: set[int] = set()
    while awaited is not None and id(awaited) not in seen and not asyncio.isfuture(awaited):
        seen.add(id(awaited))
        yield awaited
        inner = (getattr(awaited, name, None) for name in ("cr_await", "ag_await", "gi_yieldfrom"))
        driven = (one for one in gc.get_referents(awaited) if isinstance(one, Generator | AsyncGenerator | Coroutine))
        awaited = next((one for one in inner if one is not None), None) or next(driven, None)


def _held_by(coroutine: object) -> Iterator[Timer]:
    held = gc.get_referents(coroutine)
    in_cells = gc.get_referents(*(one for one in held if isinstance(one, CellType)))  # as in `asyncio.wait`
    yield from (one for one in (*held, *in_cells) if isinstance(one, asyncio.TimerHandle))
    for manager in _open_managers(held):
        if isinstance(manager, asyncio.Timeout | anyio.CancelScope):
            yield manager
        elif (generator := getattr(manager, "__dict__", {}).get("gen")) is not None:  # as `anyio.fail_after`
            yield from _held_by(generator)


def _open_managers(held: list[object]) -> Iterator[object]:
    """A `with` block holds its exit as a bound method, or from Python 3.14 as a function and then its object."""
    for one, following in zip_longest(held, held[1:]):
        if isinstance(one, MethodType):
            yield one.__self__
        elif isinstance(one, FunctionType) and one.__name__ in ("__exit__", "__aexit__"):
            yield following


def _deadline(timer: Timer) -> float:
    if isinstance(timer, anyio.CancelScope):
        return timer.deadline
    if isinstance(timer, asyncio.Timeout):
        when = timer.when()
        return math.inf if when is None or timer.expired() else when
    return math.inf if timer.cancelled() else timer.when()
