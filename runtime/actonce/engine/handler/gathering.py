"""`ctx.gather`: a wait for other tasks. A result never changes, so only failures and timeouts are recorded."""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import partial
from typing import Any

import anyio

from actonce.core.errors import PayloadInvalid, TaskFailed, WaitTimeout
from actonce.engine.gathering import Deadlocked, TasksFailed
from actonce.engine.handler.actions import Actions
from actonce.engine.handler.services import HandlerServices
from actonce.features.cells.tasks import LoadedOutcome
from actonce.features.replay.identity import of_value
from actonce.features.replay.operations import Operation
from actonce.features.replay.recorded import BEGINNING, CALL, GATHER
from actonce.features.steps.api import StepRunner
from actonce.features.steps.calls import origin
from actonce.features.waits.specs import Until, deadline_rule
from actonce.model.agent import unpack_result
from actonce.tasks.children import check_run
from actonce.tasks.values import check_reads
from actonce_crdt import Done, unpack_value

REASONS_BYTES_MAX = 64 * 1024
"""Of all failures of one gather, which must fit into a recorded error."""
OTHER_CELL_S = 1.0
"""The least timeout in a cell, where even a finished task's outcome takes a request."""


class _Exits:
    """What else may end one gather. Make it right before the wait."""

    def __init__(self, steps: StepRunner, operation: Operation, *, has_timeout: bool) -> None:
        self._run = steps.run
        self._operation = operation
        self._has_timeout = has_timeout
        self._surroundings = steps.surroundings()
        self._is_hidden = origin.get() is not None and steps.run.spec.is_async
        """The timers and groups of async code in a worker process cannot be seen from here."""

    def has_limit(self) -> bool:
        return self._has_timeout or self._surroundings.has_timer

    def is_endless(self) -> bool:
        is_alone = self._operation.is_alone and not self._operation.group.scope and not self._run.branches
        return is_alone and not self._is_hidden and not self._surroundings.may_be_cancelled


class Gathering:
    """One call of `Context.gather`."""

    def __init__(
        self, services: HandlerServices, steps: StepRunner, actions: Actions, operation: Operation, tasks: Sequence[str]
    ) -> None:
        self._services = services
        self._steps = steps
        self._actions = actions
        self._other_slots = actions.other_slots
        self._operation = operation
        self._tasks = tasks
        self._sorted = sorted(set(tasks))

    async def results(self, *, return_exceptions: bool, limit: Until | None) -> list[Any]:
        """See `Context.gather`."""
        steps = self._steps
        if steps.run.task in self._tasks:
            raise PayloadInvalid(f"task {steps.run.task!r} waits for itself: it would never end")
        failures = {}
        with steps.replay.under_way(self._operation):
            try:
                packed = await self._perform(limit)
            except Deadlocked as deadlock:
                refusal = PayloadInvalid(str(deadlock))
                steps.errors.release_if_uncaught(refusal, CALL + self._operation.id)
                raise refusal from None
            except TasksFailed as failed:
                for task, reason in zip(self._sorted, failed.reasons, strict=True):
                    if reason is not None:
                        failures[task] = TaskFailed(f"task {task!r} failed: {reason}")
                        steps.errors.release_if_uncaught(failures[task], CALL + self._operation.id)
                if not return_exceptions:
                    raise next(failures[task] for task in self._tasks if task in failures) from None
                with steps.replay.order.busy():
                    packed = await self._outcomes([task for task in self._sorted if task not in failures], math.inf)
        return [failures.get(task) or unpack_result(self._services.agent, task, packed[task]) for task in self._tasks]

    async def _perform(self, limit: Until | None) -> dict[str, bytes]:
        services = self._services
        steps = self._steps
        replay = steps.replay
        operation = self._operation
        deadline_ms = deadline_rule(limit)
        with replay.order.busy():
            if steps.run.turn is not None:
                await services.wait(partial(services.conversations.check_gather, steps.run, self._tasks))
            known = await self._known()

        async def wait() -> dict[str, bytes]:
            now_s = since_s = services.world.wall()
            if operation.record is not None and known is None:
                since_s -= steps.resumed.elapsed_s(operation.record.began[1], now_s)
                await steps.resumed.resume(operation.record.began[1], now_s)
            is_limited = limit is not None and known is None
            left_s = deadline_ms(int(since_s * 1000)) / 1000 - now_s if is_limited else math.inf
            if self._other_slots is not None:
                label = CALL + operation.id
                has_ended = label in replay.history.ended and label not in replay.history.recorded.released
                left_s = math.inf if has_ended else max(left_s, OTHER_CELL_S)
            return await self._outcomes(self._sorted, left_s)

        if operation.group.scope:
            return await wait()
        operation.id = replay.labels.next_call(f"{GATHER} {of_value(self._sorted).hex()}")
        is_legacy = operation.id not in replay.history.records and replay.history.is_legacy
        await replay.match(operation, is_known=is_legacy)
        replay.seal(operation)
        has_succeeded = known is not None and all(one.ok for one in known)
        is_replayed = has_succeeded and (is_legacy or CALL + operation.id in replay.history.ended)
        return await self._actions.carry_out(operation, wait, ended=BEGINNING if is_replayed else None)

    async def _known(self) -> Sequence[Done | LoadedOutcome] | None:
        if self._other_slots is not None:
            return await self._other_slots.known(self._tasks)
        return await self._services.ask(lambda reply: reply(self._services.children.outcomes(self._tasks)))

    async def _outcomes(self, tasks: Sequence[str], left_s: float) -> dict[str, bytes]:
        """The packed results.

        Raises:
            TasksFailed, WaitTimeout, Deadlocked: not all have one.
        """
        services = self._services
        run = self._steps.run
        deadline = self._steps.deadline
        check_run(run)
        check_reads(run)
        exits = _Exits(self._steps, self._operation, has_timeout=left_s < math.inf)

        async def gather(here: Sequence[str]) -> list[Done] | str:
            return await services.ask_unless(partial(services.children.gather, run, here, exits))

        done: Sequence[Done | LoadedOutcome] | str
        with deadline.waiting(), anyio.move_on_after(max(0.0, left_s)) as scope:
            done = await (gather(tasks) if self._other_slots is None else self._other_slots.gather(tasks, gather))
        check_run(run)
        if scope.cancelled_caught:
            raise WaitTimeout(f"the gathered tasks did not all end in time: {', '.join(tasks):.200}")
        if isinstance(done, str):
            raise Deadlocked(done)
        packed = [await services.values.load(one.result, run, deadline) for one in done]
        if failed := sum(not one.ok for one in done):
            room = REASONS_BYTES_MAX // failed
            pairs = zip(done, packed, strict=True)
            raise TasksFailed([None if one.ok else _reason(result, room) for one, result in pairs])
        return dict(zip(tasks, packed, strict=True))


def _reason(packed: bytes, room: int) -> str:
    return str(unpack_value(packed)).encode()[:room].decode(errors="ignore")
