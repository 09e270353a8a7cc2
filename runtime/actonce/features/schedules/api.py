"""The handler side of `ctx.schedule`, `ctx.unschedule` and `ctx.schedules`.

A call in the handler itself is a small step, so a replay gets its recorded answer. A call inside another step, such as
that of a model's tool, belongs to that step.

**Invariant: if a step's function runs again, it repeats no change to a schedule until it makes a different one.**

Suppose that a step schedules "digest" for 9:00, and its replica dies before the step is recorded. The user then deletes
"digest", and the step's function runs again on another replica. It must not bring the schedule back. So each change is
written together with a note, whose subject has two parts:

- The *position* stands for the step, the schedule's name, and the number of the step's changes to that schedule.
- The *content* stands for the arguments of all those changes.

If the latest note at a position has the same content, the call only returns that note's answer (`changes.py`). If the
rerun asks for 10:00 instead, the content differs, so this change is made, and so is each later one to that schedule.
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

StoreSender = Callable[[str], None]
"""Stores which user of a messenger has asked for the schedule with this id, so that its reminders can reach them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleServices(ThreadBridge):
    """The parts of a replica that these calls use."""

    changes: ScheduleChanges
    memory: Memory
    define: Define


class ScheduleCalls:
    """The calls of one attempt of a handler. Each is documented at its namesake in `Context`."""

    def __init__(
        self,
        services: ScheduleServices,
        steps: StepRunner,
        prepare_sender: Callable[[], Awaitable[StoreSender | None]],
    ) -> None:
        """
        Args:
            prepare_sender: returns None unless the task works for a user of a messenger.
        """
        self._prepare_sender = prepare_sender
        self._services = services
        self._steps = steps
        self._run = steps.run
        self._conversation = steps.run.conversation
        self._changes_by_step: dict[str, dict[str, list[str]]] = defaultdict(dict)
        """A step's label -> a schedule's name -> the `Change.arguments` of the step's changes to it, oldest first."""

    def restart(self, step: str) -> None:
        """Count a step's changes from the beginning, because a retry calls its function again."""
        self._changes_by_step.pop(step, None)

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

        # An enclosing step records its own result. In code that a replay may skip, a step would need a key.
        if inside.get() or skippable.get():
            return read()
        return self._as_step(Step("ctx.schedules"), read)

    def _declare(self, call: str, name: object, key: object, prepare: Callable[[], Change]) -> Coroutine[Any, Any, Any]:
        """Return the coroutine that makes a change, as a part of the enclosing step or else as a step of its own.

        Args:
            call: the public method, such as "ctx.schedule".
            name: the schedule's name as the handler gave it. It has not been checked yet.
            prepare: checks the arguments. It runs inside the step, so a replay does not judge them again, by a later
                time or by a changed agent.
        """
        if key is None:
            check_has_position(call)
        step_name = f"{call} {digest(repr(name), size=6)}"

        async def perform() -> Any:
            own_step = inside.get() or ""
            return await self._make(own_step, prepare)

        if enclosing_step := inside.get():
            return self._make(enclosing_step, prepare)
        return self._as_step(Step(step_name, key=key), perform)

    def _check_home(self) -> None:
        """Refuse the call outside the home cell, unless the schedule belongs to a conversation and so lives with it."""
        if not self._conversation:
            self._run.check_home(SCHEDULES)

    def _as_step(self, step: Step, function: Callable[[], Coroutine[Any, Any, Any]]) -> Coroutine[Any, Any, Any]:
        """Record the function's result. Like a reading of the clock, it stays out of later steps' fingerprints."""
        declared = self._steps.declare(step, function, args=(), kwargs={}, is_draw=True)
        return self._steps.perform(declared)

    async def _make(self, step: str, prepare: Callable[[], Change]) -> Any:
        """Make a change unless an earlier run of this step has made it. Returns its answer in both cases."""
        services = self._services
        # A handler may have caught the error of a diverged replay or of a failed read. It must not act after that.
        self._steps.replay.check()
        check_reads(self._run)
        self._check_home()
        change = prepare()

        changes_so_far = self._changes_by_step[step].setdefault(change.name, [])
        changes_so_far.append(change.arguments)
        number = len(changes_so_far)
        position = digest(step, change.name, number)
        content = digest(changes_so_far)
        subject = f"{position} {content}"

        is_creation = bool(change.arguments)
        if is_creation and (store_sender := await self._prepare_sender()) is not None:
            change = change._replace(apply=partial(_create_with_sender, change, store_sender))

        # The answer comes when the other replicas have read the change, which is not the handler's own time.
        with self._steps.deadline.for_others(self._steps.services.gate, self._run):
            answer: Any = await services.ask(partial(services.changes.make_once, self._run, step, subject, change))

        # A rerun need not make the same mistake, so a refused change gives up its position. It cannot do so if a
        # parallel call has taken the next one meanwhile.
        is_still_latest = len(changes_so_far) == number
        if isinstance(answer, Exception) and is_still_latest:
            changes_so_far.pop()
        check_run(self._run)
        return raise_if_error(answer)


def _create_with_sender(change: Change, store_sender: StoreSender, schedules: Schedules) -> Any:
    """Create a schedule and store its sender in one update, so that no replica has the schedule without the sender."""
    answer = change.apply(schedules)
    store_sender(change.schedule)
    return answer
