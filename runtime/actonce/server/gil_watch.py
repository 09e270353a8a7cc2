"""A watchdog thread that notices when code holds the GIL, and finds out whose it is.

The watchdog needs the GIL too, so it can only look back. A thread that waits for the GIL wakes once in every switch
interval, 200 times a second, and the kernel counts that. A thread that is stopped, suspended or starved of CPU does
not. So a late watchdog that woke all the time has seen a held GIL, and any other has seen a pause.

The same counters rule threads out. The holder did not wait for the GIL, and it did run. A thread that used the CPU for
much of the stall goes before those that did not. Only Linux has these counters for each thread; elsewhere every handler
that was inside a call throughout the stall remains a suspect.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - finds the task that holds the GIL
import ctypes
import os
import sys
import threading  # noqa: TID251 - the watchdog is a thread
import time  # noqa: TID251 - measures real stalls
import types
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from contextvars import Context, ContextVar
from dataclasses import dataclass
from functools import cache
from typing import Any, NamedTuple, TypeVar

from actonce.model.run import Run
from actonce.server.real_world import steady_now

_Result = TypeVar("_Result")

PERIOD_S = 0.2
WAKES_SHARE = 0.2
"""Of one wake-up in each switch interval: a thread with this many has waited for the GIL. Load makes them rarer."""
WAITER_SHARE = 0.3
"""Of the watchdog's wake-ups: another thread with this many has waited too, if only for a part of the stall."""
BUSY_SHARE = 0.25
"""Of the stall: a thread that used this much CPU time was computing."""
SPANS_MAX = 256
STATUS_BYTES_MAX = 16_384

_run: ContextVar[Run | None] = ContextVar("actonce_watched_run", default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class GilStall:
    """One stall, and the runs that the evidence leaves."""

    held_s: float
    runs: tuple[Run, ...]
    """Empty if the holder belongs to no run that the watchdog can see."""
    where: str


class _Usage(NamedTuple):
    cpu_ns: int
    waits: int


@dataclass(slots=True, eq=False)
class _Span:
    """A stretch in which one thread ran the code of one run without returning."""

    run: Run
    thread: int
    began: float
    ended: float | None = None


class GilWatch:
    """The watchdog of one replica."""

    def __init__(self, *, stall_s: float) -> None:
        self._stall_s = stall_s
        self._open: dict[int, _Span] = {}
        self._long: deque[_Span] = deque(maxlen=SPANS_MAX)
        self._loops: dict[int, asyncio.AbstractEventLoop] = {}
        """The handler loop, by its thread."""
        self._stopped = threading.Event()

    def start(self, name: str, report: Callable[[GilStall], None]) -> None:
        """Start the thread, on which `report` is called. Call it on the handler loop."""
        self._loops[threading.get_ident()] = asyncio.get_running_loop()
        threading.Thread(name=f"actonce-{name}-watchdog", target=self._watch, args=(report,), daemon=True).start()

    def stop(self) -> None:
        """End the thread."""
        self._stopped.set()

    # The handlers' side

    async def track(self, run: Run, job: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run the job of `run`, and record each stretch between two of its awaits."""
        _run.set(run)
        await self._drive(job())

    @types.coroutine
    def _drive(self, job: Coroutine[Any, Any, None]) -> Generator[Any, Any]:
        resume: Callable[[Any], Any] = job.send
        value: Any = None
        while True:
            try:
                awaited = self.call(resume, value)
            except StopIteration:
                return
            finally:
                value = None  # an exception in here would refer to itself through its traceback
            try:
                value = yield awaited
                resume = job.send
            except GeneratorExit:
                job.close()
                raise
            except BaseException as error:
                value = error
                resume = job.throw

    def call(self, function: Callable[[Any], _Result], argument: Any) -> _Result:
        """`function(argument)`, recorded as a stretch of the current run, if there is one. Any thread."""
        run = _run.get()
        if run is None:
            return function(argument)
        thread = threading.get_ident()
        span = self._open[thread] = _Span(run, thread, steady_now())
        try:
            return function(argument)
        finally:
            span.ended = steady_now()
            if span.ended - span.began >= self._stall_s:
                self._long.append(span)
            self._open.pop(thread, None)
            del argument

    # The watchdog's side

    def _watch(self, report: Callable[[GilStall], None]) -> None:
        before: dict[int, _Usage] = {}
        since = steady_now()
        wakes = _own_wakes()
        latest = _read_usage(before)
        while True:
            if steady_now() - since < self._stall_s:  # else a stall began while it was read
                before = latest
            if self._stopped.wait(PERIOD_S):
                return
            now = steady_now()
            late_s = now - since - PERIOD_S
            woken = _own_wakes()
            if late_s >= self._stall_s and _has_waited(woken - wakes, late_s):
                report(self._examine(before, since=since, until=now, wakes=woken - wakes))
            self._forget_spans(until=now)
            since = now
            wakes = woken
            latest = _read_usage(before)

    def _forget_spans(self, *, until: float) -> None:
        while self._long and (self._long[0].ended or 0.0) < until:
            self._long.popleft()

    def _examine(self, before: dict[int, _Usage], *, since: float, until: float, wakes: int) -> GilStall:
        held_s = until - since - PERIOD_S / 2
        active = self._open.copy()
        frames = sys._current_frames()
        places = {thread: _place(frame) for thread, frame in frames.items()}
        inherited = {
            thread: _inherited_run(frame, self._loops.get(thread))
            for thread, frame in frames.items()
            if thread not in active
        }
        del frames
        holders = _possible_holders(before, _read_usage({}), held_s=held_s, wakes=wakes)
        spans = [
            span
            for span in {*active.values(), *self._long.copy()}
            if min(span.ended or until, until) - max(span.began, since) >= max(self._stall_s, held_s / 3)
        ]
        found: dict[Run, str] = {}
        for span in spans:
            if holders is None or span.thread in holders:
                found[span.run] = places.get(span.thread, "") if active.get(span.thread) is span else ""
        for thread in (holders or set()) - {span.thread for span in spans}:
            if (run := inherited.get(thread)) is not None:
                found.setdefault(run, places[thread])
        return GilStall(held_s=held_s, runs=tuple(found), where=next(iter(found.values())) if len(found) == 1 else "")


def _has_waited(wakes: int, seconds: float) -> bool:
    return wakes >= WAKES_SHARE * seconds / sys.getswitchinterval() and wakes >= 10


def _own_wakes() -> int:
    """How often this thread has left the CPU to wait. Without a counter for that, any thread for any reason."""
    import resource  # not on Windows, where this module must still import

    if sys.platform == "linux":
        return resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
    else:
        usage = resource.getrusage(resource.RUSAGE_SELF)
        return usage.ru_nvcsw + usage.ru_nivcsw


def _read_usage(known: dict[int, _Usage]) -> dict[int, _Usage]:
    """The counters of each thread, by its identifier. Those of a thread that has not run are taken from `known`."""
    found: dict[int, _Usage] = {}
    for thread in threading.enumerate() if sys.platform == "linux" else ():
        if thread.ident is None or thread.native_id is None:
            continue
        with suppress(OSError, ValueError, IndexError):  # it has ended
            # The id of its CPU clock, as glibc computes it. `pthread_getcpuclockid` may crash on an ended thread.
            cpu_ns = time.clock_gettime_ns(~thread.native_id << 3 | 6)
            usage = known.get(thread.ident)
            if usage is None or usage.cpu_ns != cpu_ns:
                status = _read_holding_gil(f"/proc/self/task/{thread.native_id}/status")
                usage = _Usage(cpu_ns, int(status.partition(b"\nvoluntary_ctxt_switches:")[2].split()[0]))
            found[thread.ident] = usage
    return found


def _read_holding_gil(path: str) -> bytes:
    """A small file of /proc, or nothing if it is gone.

    Python's own I/O releases the GIL at each system call. Beside a thread that computes, getting it back takes a switch
    interval each time, and the sum over a few dozen threads looks exactly like one long stall.
    """
    libc = _libc()
    descriptor = libc.open(path.encode(), os.O_RDONLY | os.O_CLOEXEC)
    if descriptor < 0:
        return b""
    try:
        buffer = ctypes.create_string_buffer(STATUS_BYTES_MAX)
        libc.read(descriptor, buffer, ctypes.c_size_t(STATUS_BYTES_MAX))
        return buffer.value
    finally:
        libc.close(descriptor)


@cache
def _libc() -> ctypes.PyDLL:
    return ctypes.PyDLL(None)


def _possible_holders(
    before: dict[int, _Usage], after: dict[int, _Usage], *, held_s: float, wakes: int
) -> set[int] | None:
    """The threads that may have held the GIL while the watchdog woke `wakes` times; None without counters."""
    if not after:
        return None
    ran: set[int] = set()
    busy: set[int] = set()
    for thread, usage in after.items():
        start = before.get(thread, _Usage(0, 0))
        if usage != start and usage.waits - start.waits < WAITER_SHARE * wakes:
            ran.add(thread)
            if usage.cpu_ns - start.cpu_ns >= BUSY_SHARE * held_s * 1e9:
                busy.add(thread)
    return busy or ran


def _inherited_run(frame: types.FrameType | None, loop: asyncio.AbstractEventLoop | None) -> Run | None:
    """The run for which a thread works through asyncio or anyio: in a task that it created, or in `to_thread`."""
    # The frames do not show the task on uvloop, or while an eager task runs inside the code that has made it.
    if loop is not None and (task := asyncio.current_task(loop)) is not None:
        return task.get_context().get(_run)
    while frame is not None:
        context: object = None
        match frame.f_globals.get("__name__"), frame.f_code.co_qualname:
            case "asyncio.events", "Handle._run":
                context = getattr(frame.f_locals.get("self"), "_context", None)
            case "concurrent.futures.thread", "WorkerContext.run":
                context = getattr(getattr(frame.f_locals.get("fn"), "func", None), "__self__", None)
            case str(module), _ if module.partition(".")[0] == "anyio":
                # Python cannot tell another thread's context. To enter one, a worker must hold it, under whatever name.
                context = next((value for value in [*frame.f_locals.values()] if isinstance(value, Context)), None)
        if isinstance(context, Context):
            return context.get(_run)
        frame = frame.f_back
    return None


def _place(frame: types.FrameType | None) -> str:
    """The innermost line outside the standard library, or "" if that is in the runtime."""
    while frame is not None:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package not in sys.stdlib_module_names:
            is_ours = package.startswith("actonce") or package == "anyio"
            return "" if is_ours else f"{frame.f_code.co_filename}:{frame.f_lineno}"
        frame = frame.f_back
    return ""
