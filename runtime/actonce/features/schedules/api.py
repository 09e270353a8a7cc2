"""The handler side of `ctx.schedule`, `ctx.unschedule` and `ctx.schedules`.

Each call is a small step, unless a step encloses it. A step's function may run twice, so a change also leaves a note,
which is found by the step, the schedule's name and the number of changes to it before. A rerun repeats no change
until it makes a different one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any

from actonce.core.errors import raise_if_error
from actonce.core.thread_bridge import ThreadBridge
from actonce.features.memory.service import Memory
from actonce.features.schedules.changes import Change, ScheduleChanges, creation, deletion
from actonce.features.schedules.definitions import Arguments, Define
from actonce.features.schedules.listing import conversation_schedules
from actonce.features.schedules.service import Schedules
from actonce.features.schedules.store import digest
from actonce.features.steps.api import StepRunner
from actonce.features.steps.functions import check_has_position, inside, skippable
from actonce.features.steps.options import Step
from actonce.model.home_only import SCHEDULES
from actonce.tasks.children import check_run
from actonce.tasks.values import check_reads

Note = Callable[[str], None]
"""Writes more about the schedule with this id, in the update that creates it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleServices(ThreadBridge):
    """The parts of a replica that these calls use."""

    changes: ScheduleChanges
    memory: Memory
    define: Define


class ScheduleCalls:
    """Those of one attempt. Each is documented at its namesake in `Context`."""

    def __init__(
        self, services: ScheduleServices, steps: StepRunner, get_note: Callable[[], Awaitable[Note | None]]
    ) -> None:
        self._get_note = get_note
        self._services = services
        self._steps = steps
        self._run = steps.run
        self._conversation = steps.run.conversation
        self._made: dict[str, dict[str, list[str]]] = defaultdict(dict)
        """Step -> a schedule's name -> the digests of the step's changes to it."""

    def restart(self, step: str) -> None:
        """The step's function is called again."""
        self._made.pop(step, None)

    def schedule(self, given: Arguments, key: object) -> Coroutine[Any, Any, Any]:
        def prepare() -> Change:
            definition = self._services.define(given, self._conversation)
            return creation(self._conversation, definition, by=self._run.task)

        return self._declare("ctx.schedule", given.name, key, prepare)

    def unschedule(self, name: str, key: object) -> Coroutine[Any, Any, Any]:
        def prepare() -> Change:
            return deletion(self._conversation, name, by=self._run.task)

        return self._declare("ctx.unschedule", name, key, prepare)

    def schedules(self) -> Coroutine[Any, Any, Any]:
        async def read() -> Any:
            self._check_home()
            return conversation_schedules(self._services.memory, self._conversation)

        return read() if inside.get() or skippable.get() else self._as_step(Step("ctx.schedules"), read)

    def _declare(self, call: str, name: object, key: object, prepare: Callable[[], Change]) -> Coroutine[Any, Any, Any]:
        """The arguments are checked inside the step, so a replay does not judge them by a later time or agent."""
        if key is None:
            check_has_position(call)
        what = f"{call} {digest(repr(name), size=6)}"

        async def perform() -> Any:
            return await self._make(inside.get() or "", prepare)

        step = inside.get()
        return self._make(step, prepare) if step else self._as_step(Step(what, key=key), perform)

    def _check_home(self) -> None:
        if not self._conversation:
            self._run.check_home(SCHEDULES)

    def _as_step(self, step: Step, function: Callable[[], Coroutine[Any, Any, Any]]) -> Coroutine[Any, Any, Any]:
        return self._steps.perform(self._steps.declare(step, function, (), {}, is_draw=True))

    async def _make(self, step: str, prepare: Callable[[], Change]) -> Any:
        services = self._services
        self._steps.replay.check()
        check_reads(self._run)
        self._check_home()
        change = prepare()
        made = self._made[step].setdefault(change.name, [])
        made.append(change.arguments)
        number = len(made)
        subject = f"{digest(step, change.name, number)} {digest(made)}"
        if change.arguments and (note := await self._get_note()) is not None:
            change = change._replace(apply=partial(_create, change, note))
        with self._steps.deadline.for_others(self._steps.services.gate, self._run):
            answer: Any = await services.ask(partial(services.changes.make_once, self._run, step, subject, change))
        if isinstance(answer, Exception) and len(made) == number:  # a rerun need not make the same mistake
            made.pop()
        check_run(self._run)
        return raise_if_error(answer)


def _create(change: Change, note: Note, schedules: Schedules) -> Any:
    answer = change.apply(schedules)
    note(change.schedule)
    return answer
