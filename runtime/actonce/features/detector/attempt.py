"""Watches one attempt of a handler, with the tasks and the pool threads that it starts.

An audit hook sees files and programs. Python raises no audit event for the clock, randomness or an open connection, so
a profile function sees those. That leaves the trace function to debuggers and coverage, and gives way to a profiler.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - follows the handler's tasks
import inspect
import logging
import sys
import threading  # noqa: TID251 - follows the handler's threads
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from functools import cache, partial, wraps
from types import FrameType
from typing import Any, cast

from actonce.core.blocks import contextmanager
from actonce.features.changes.objects import is_of_app
from actonce.features.changes.sharing import Shared
from actonce.features.changes.snapshots import Snapshot
from actonce.features.detector import messages
from actonce.features.detector.graphs import GRAPHS, watch_graphs
from actonce.features.detector.patches import warning_patches
from actonce.features.detector.places import Place, places_from
from actonce.features.detector.stray_writes import watch_stray_writes
from actonce.features.detector.uses import AUDITED, Use, blamed, use_of
from actonce.features.detector.variables import Variables
from actonce.features.detector.writes import Writes
from actonce.features.steps.calls import Call, current_task
from actonce.features.steps.functions import inside, skippable
from actonce.features.steps.watching import watcher
from actonce.model.agent import Agent
from actonce.model.run import Run

log = logging.getLogger("actonce.handlers")
warn_once = cache(log.warning)

detector = cast("ContextVar[Detector | None]", watcher)
"""The same variable under its concrete type. Only this package sets it."""
_writes: ContextVar[Writes | None] = ContextVar("actonce_writes", default=None)
_profiled = Counter[int]()
"""The number of watched calls in each thread."""
_ROOTS = (__name__, "asyncio.events")


def watch_handlers(agent: Agent, report: Callable[[str], None] = log.warning) -> None:
    """Have the agent's handlers watched. `report` gets each message once, on any thread."""
    once = cache(report)
    for kind, spec in agent.tasks.items():
        if spec.poll is None and spec.merge is None:
            agent.tasks[kind] = replace(spec, report=once)


def handler_of(run: Run) -> Callable[..., Any]:
    """The function to call for an attempt: its handler, watched if `watch_handlers` has said so."""
    spec = run.spec
    if spec.report is not None:
        warning_patches.allow()
    if GRAPHS in sys.modules and warning_patches.are_allowed:
        watch_graphs(spec.kind)
    if spec.report is None:
        watch_stray_writes(spec.handler)
        return spec.handler
    return Detector(run, spec.report).watching(spec.handler)


class Detector:
    """The detector of one attempt. It implements `Watcher`."""

    def __init__(self, run: Run, report: Callable[[str], None]) -> None:
        _install()
        self.states: list[object] = []
        """The objects whose changes an adapter records."""
        self.losses: dict[str, None] = {}
        """Messages on what the loop's tools have changed. They fail a strict test only if an action follows."""
        self._run = run
        self._report = report
        self._code = getattr(inspect.unwrap(run.spec.handler), "__code__", None)
        self._shared = Shared(run, run.spec.handler)
        _ = self._shared.held  # now, since what the run puts into a global variable is still the run's
        self._origins: dict[object, list[Place]] = {}
        """A task or a thread of the handler -> the stack that has started it."""
        self._named: set[str] = set()
        self._runs_of_app = Counter[object]()
        """How often each task or thread has called or resumed the app's code outside steps."""
        self._is_profiled = False
        self._open_steps = 0
        self._recorded: list[Snapshot] = []
        """The arguments of the steps that overlap just now."""

    def watching(self, handler: Callable[..., Any]) -> Callable[..., Any]:
        """The handler, watched."""

        async def call_async(*args: Any) -> Any:
            with self._watching([]):
                value = handler(*args)
                return await value if inspect.isawaitable(value) else value

        return call_async if self._run.spec.is_async else partial(self.call, [], handler)

    def call(self, origin: list[Place], function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call a function of the handler in this thread."""
        with self._watching(origin):
            return function(*args, **kwargs)

    @contextmanager
    def _watching(self, origin: list[Place]) -> Iterator[None]:
        here = _here()
        self._origins[here] = origin
        outer = detector.get()
        detector.set(self)
        try:
            with _profiling():
                self._is_profiled = sys.getprofile() is _profile
                yield
        finally:
            detector.set(outer)
            del self._origins[here]

    def stack(self, frame: FrameType | None) -> list[Place]:
        """The places that have led to a frame, across tasks and threads. Empty unless the handler has led there."""
        origin = self._origins.get(_here())
        return [] if origin is None else places_from(frame, until=_ROOTS, last=self._code) + origin

    # Calls outside steps

    def see(self, frame: FrameType, event: str, argument: Any) -> None:
        """Take an event of the profile function."""
        if event == "c_call" and (use := use_of(argument.__qualname__)):
            self.used(use, frame, argument)
        elif event == "call" and is_of_app(str(frame.f_globals.get("__name__"))):
            self._runs_of_app[_here()] += 1
        elif event == "call" and (use := use_of(frame.f_code.co_qualname)) in (Use.NETWORK, Use.DATABASE):
            self.used(use, frame, None)
        elif event == "return" and frame.f_code.co_name == "create_task":
            self._follow(argument, self.stack(frame))

    def _follow(self, task: asyncio.Task[Any], origin: list[Place]) -> None:
        """A task that a client starts as it opens also works for the steps."""
        if origin and task not in self._origins and not any(one.name == "__aenter__" for one in origin):
            self._origins[task] = origin
            task.add_done_callback(self._origins.pop)

    def used(self, use: Use, frame: FrameType | None, subject: Any) -> None:
        """Report a call, unless it is harmless. See `blamed`."""
        lines = blamed(use, self.stack(frame), subject)
        if lines and not any(map(Place.is_allowed, lines)):
            line, text = messages.outside_step(use, lines, is_async=self._run.spec.is_async)
            if str(line) not in self._named:
                self._named.add(str(line))
                self._report(text)

    def name_line(self, text: str) -> None:
        """Report a fault at the app's line that runs here."""
        lines = [one for one in self.stack(sys._getframe(1)) if one.is_of_app]
        if lines and not any(map(Place.is_allowed, lines)):
            self._report(f"{lines[0]}: {text}")

    # Changes by steps

    def lines(self) -> list[Place]:
        """The app's lines that have led to a step."""
        return [one for one in self.stack(sys._getframe(1)) if one.is_of_app]

    def before_step(self, step: Call) -> Callable[[], None]:
        """Copy the variables that a step can reach. Call the result when its function has ended."""
        lines = step.lines
        given = [getattr(step.fn, "__self__", step.fn), *step.args, *step.kwargs.values()]
        lost = self.copy_variables(lines, given)
        if not self._open_steps:
            self._recorded = []
        self._open_steps += 1
        run = self._run
        self._recorded += [Snapshot({"state": one}, Shared(run, run.spec.handler, one)) for one in self.states]
        self._recorded += [step.arguments.before] if step.arguments else []
        describe = partial(messages.lost_change, lines[0], step.options.name, is_async=run.spec.is_async)

        def compare() -> None:
            self._open_steps -= 1
            for name, is_data in lost(self._recorded):
                self._report(describe(name, is_data=is_data))

        return compare

    def copy_variables(
        self, lines: Sequence[Place], given: list[object]
    ) -> Callable[[list[Snapshot]], Iterator[tuple[str, bool]]]:
        """Return `Variables.lost` of a new copy. It finds nothing if other code of the app has run meanwhile."""
        variables = Variables(lines, given, self._shared)
        here = _here()
        runs_of_others = self._runs_of_app.total() - self._runs_of_app[here]

        def lost(recorded: list[Snapshot]) -> Iterator[tuple[str, bool]]:
            is_by_steps = runs_of_others == self._runs_of_app.total() - self._runs_of_app[here]
            if is_by_steps and self._is_profiled and not any(map(Place.is_allowed, lines)):
                with suppress(Exception):  # an object that refuses to be compared must not fail its step
                    yield from variables.lost(recorded)

        return lost

    # Writes by effects

    def counting_writes(self, function: Callable[..., Any], effect: str) -> Callable[..., Any]:
        """Wrap the function of an atomic effect, so that a warning is logged if it writes twice."""
        return _counting_writes(function, effect)


def _counting_writes(function: Callable[..., Any], effect: str) -> Callable[..., Any]:
    def warn(first: Place, second: Place) -> None:
        warn_once(messages.writes_twice(effect, first, second))

    async def finish(pending: Awaitable[Any]) -> Any:
        with _profiling(Writes(warn, roots=_ROOTS)):
            return await pending

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await finish(function(*args, **kwargs))

    def call_sync(*args: Any, **kwargs: Any) -> Any:
        with _profiling(Writes(warn, roots=_ROOTS)):
            value = function(*args, **kwargs)
        return finish(value) if inspect.isawaitable(value) else value

    return wraps(function, updated=())(call_async if inspect.iscoroutinefunction(function) else call_sync)


@contextmanager
def _profiling(writes: Writes | None = None) -> Iterator[None]:
    thread = threading.get_ident()
    outer = _writes.get()
    _writes.set(writes)
    _profiled[thread] += 1
    if sys.getprofile() is None:
        sys.setprofile(_profile)
    try:
        yield
    finally:
        _profiled[thread] -= 1
        if not _profiled[threading.get_ident()] and sys.getprofile() is _profile:
            sys.setprofile(None)
        _writes.set(outer)


def _here() -> object:
    return current_task() or threading.get_ident()


def _outside_steps() -> Detector | None:
    return None if inside.get() or skippable.get() else detector.get()


def _profile(frame: FrameType, event: str, argument: Any) -> None:
    """It runs for every call in its thread, so it leaves as early as it can."""
    if (writes := _writes.get()) is not None:
        with suppress(Exception):  # another library may have a method of the same name
            writes.see(frame, event, argument)
    if event == "c_return" or detector.get() is None:  # in a test, the engine shares the thread
        return
    if event == "return":
        is_wanted = issubclass(type(argument), asyncio.Task)
    elif str(frame.f_globals.get("__name__")).startswith("actonce."):  # no line of the app is blamed for our calls
        return
    else:
        is_wanted = event == "call" or use_of(argument.__qualname__) is not None
    if is_wanted and (watching := _outside_steps()) is not None:
        watching.see(frame, event, argument)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in AUDITED and (watching := _outside_steps()) is not None:
        watching.used(AUDITED[event], sys._getframe(1), arguments[0])


@cache
def _install() -> None:
    """A pool's threads are older than the handler, and neither their stack nor their variables lead to it."""
    sys.addaudithook(_audit)
    submit: Callable[..., Any] = ThreadPoolExecutor.submit

    @wraps(submit)
    def submit_watched(pool: ThreadPoolExecutor, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        watching = _outside_steps()
        if watching is not None and (origin := watching.stack(sys._getframe(1))):
            callers = [one for one in origin if one.name != "run_in_executor"]  # the harness has its own
            function = partial(watching.call, callers, function)
        return submit(pool, function, *args, **kwargs)

    ThreadPoolExecutor.submit = submit_watched  # type: ignore[assignment,method-assign]
