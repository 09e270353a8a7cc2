"""The handler side of a step: ask the engine for a recorded result, run the function, and record its result."""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from actonce.core.errors import ConfigError, GateClosed, KeyReused, StepsChanged
from actonce.core.settings import KEY_BYTES_MAX
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.world import nothing
from actonce.features.steps.service import BESIDE, NOTHING_BEFORE, Begin, Changed, Known, Plan, Steps, fingerprint
from actonce.model.run import Gate, Run
from actonce.tasks.barrier import ReplicationBarrier
from actonce.tasks.deadline import AttemptDeadline
from actonce.tasks.values import Hold, Values, check_reads
from actonce_crdt import Json, unpack_value

inside: ContextVar[str | None] = ContextVar("actonce_step", default=None)
"""Label of the step whose function runs here, or ""; None where that is not known, as in the threads of a pool."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepServices(ThreadBridge):
    """The parts of a replica that a step uses."""

    gate: Gate
    barrier: ReplicationBarrier
    steps: Steps
    values: Values
    watch: Callable[[str, Run, str], None] = nothing
    """Called on the handler loop with "step begun", "step ran" or "step finished", the run and the step's label."""


@dataclass(slots=True)
class StepRunner:
    """The steps of one attempt of a handler."""

    services: StepServices
    run: Run
    deadline: AttemptDeadline
    _main: object = None
    """The asyncio task, or the thread, that runs the handler itself."""
    _before: str = NOTHING_BEFORE
    _counts: dict[str, int] = field(default_factory=dict)
    _active: set[str] = field(default_factory=set)
    _labels: set[str] = field(default_factory=set)

    def label(self, name: object) -> str:
        """The name of the next step called `name`: the second one in a row is `name#2`.

        Raises:
            ConfigError: not a name, or inside another step.
            KeyReused: two of one name at once, or the name is the label of another step.
        """
        if not isinstance(name, str) or not name or not name.isprintable() or len(name.encode()) > KEY_BYTES_MAX:
            raise ConfigError(f"{name!r} cannot name a step: use printable text of at most {KEY_BYTES_MAX} bytes")
        if inside.get():
            raise ConfigError(f"step {name!r} begins inside step {inside.get()!r}: a step cannot hold another one")
        if name in self._active:
            raise KeyReused(f"two steps {name!r} at once: give each its own name")
        count = self._counts.get(name, 0) + 1
        label = name if count == 1 else f"{name}#{count}"
        if label in self._labels:
            raise KeyReused(
                f"two steps would be called {label!r}, as a name that comes again is: give each its own name"
            )
        self._active.add(name)
        self.run.doing.add(name)
        self._counts[name] = count
        self._labels.add(label)
        return label

    def ended(self, name: str) -> None:
        """The step called `name` is over."""
        self._active.discard(name)
        self.run.doing.discard(name)

    async def known(self, label: str, before: str) -> Known | None:
        """The step's recorded result, or None if it must run now.

        Raises:
            StepsChanged: the recorded steps do not match this handler; the task's `on_changed` applies.
            GateClosed: another replica has the task.
        """
        services = self.services
        check_reads(self.run)
        with self.deadline.for_others(services.gate, self.run):
            plan: Plan = await services.ask(lambda reply: services.steps.begin(self.run, label, before, reply))
        self._check()
        match plan:
            case Changed(why):
                raise StepsChanged(why)
            case Known():
                packed = await services.values.load(plan.result, self.run, self.deadline)
                self._check()
                services.watch("step finished", self.run, label)
                return Known(packed)
            case Begin():
                while not services.gate.is_open(self.run):  # it may have closed on the way from the engine to here
                    with self.deadline.waiting():
                        await services.wait(lambda reply: services.barrier.when_open(self.run, reply))
                    self._check()
                services.watch("step begun", self.run, label)
                return None

    def lead(self) -> None:
        """Mark the current asyncio task or thread as the handler's main flow."""
        self._main = _here()

    def follow(self, name: object) -> str:
        """The fingerprint of the steps that the handler requested before this one.

        Steps in tasks and threads that the handler started are unordered. Their timing may differ in the next attempt,
        if only because recorded results return at once.
        """
        if _here() != self._main:
            return fingerprint(BESIDE, name)
        before = self._before
        self._before = fingerprint(self._before, name)
        return before

    async def remember(self, label: str, before: str, value: Json) -> Json:
        """Record the value, and return it as a replay would."""
        self.services.watch("step ran", self.run, label)
        packed = self.services.values.pack(f"the result of step {label!r}", value)
        services = self.services
        with Hold() as hold:
            stored = await services.values.store(packed, self.run, self.deadline, hold=hold)
            with self.deadline.for_others(services.gate, self.run):
                await services.wait(lambda reply: services.steps.finish(self.run, label, before, stored, reply))
        self._check()
        self.services.watch("step finished", self.run, label)
        result: Json = unpack_value(packed)
        return result

    def _check(self) -> None:
        if self.run.revoked:
            raise GateClosed(f"task {self.run.task!r} was taken over, or its handler has ended")


def _here() -> object:
    """The asyncio task in which this runs, or else the thread."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return threading.get_ident()


def is_cancelled() -> bool:
    """Whether somebody cancelled the asyncio task in which this runs. Else something that it awaits was cancelled."""
    task = asyncio.current_task()
    return task is None or task.cancelling() > 0


@contextmanager
def within(label: str | None) -> Iterator[None]:
    """The function of this step runs here."""
    token = inside.set(label)
    try:
        yield
    except SystemExit as error:  # of one of several steps at once it would end the process, and the next one's
        raise RuntimeError(f"step {label!r} ended with SystemExit: {error}") from error
    finally:
        inside.reset(token)


async def call(bridge: ThreadBridge, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    """`fn(...)`: awaited if it is async, else in a worker thread; an awaitable that it returns is awaited."""
    if inspect.iscoroutinefunction(fn):
        return await fn(*args, **kwargs)
    value = await bridge.world.runner.plain(lambda run_async: fn(*args, **kwargs))
    return await value if inspect.isawaitable(value) else value
