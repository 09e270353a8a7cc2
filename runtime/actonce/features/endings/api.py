"""The handler side of endings: `ctx.cancel`, `ctx.failures`, and the argument of a failure hook."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from actonce.core.errors import NoSuchTask, PayloadInvalid
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.values.typed import unpack_typed
from actonce.features.cells import tasks as cells
from actonce.features.cells.relay import for_handler
from actonce.features.conversations.api import message_kind
from actonce.features.conversations.failure_log import Failed
from actonce.features.conversations.taking_api import BATCH_BYTES_MAX
from actonce.features.endings.past_effects import EffectList
from actonce.features.endings.service import Endings
from actonce.features.sources.services import SourceServices
from actonce.features.steps.api import StepRunner
from actonce.features.steps.entropy import recorded
from actonce.model.agent import Agent
from actonce.model.failures import HOOK, Failure
from actonce.tasks.barrier import ReplicationBarrier
from actonce.tasks.children import check_run, child_key
from actonce.tasks.commits import Commits
from actonce_crdt import unpack_value

FAILURES = "ctx.failures"
"""Begins the names of its steps."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndingServices(ThreadBridge):
    """The parts of a replica that these calls use."""

    endings: Endings
    barrier: ReplicationBarrier
    commits: Commits


def cancel(services: EndingServices, sources: SourceServices, steps: StepRunner, task: str) -> Coroutine[Any, Any, str]:
    """See `Context.cancel`. It is recorded, or a rerun would cancel a task that an operator has retried since."""

    def write(reply: Callable[[str], None]) -> None:
        check_run(steps.run)
        answers: list[str] = []

        def arrive(answer: str = "") -> None:
            answers.append(answer)
            if len(answers) == 2:  # the command's answer, and the end of its commit
                reply(max(answers))

        services.commits.commit(steps.run, partial(services.endings.cancel, task, arrive), arrive)

    async def in_its_cell(sources: SourceServices) -> str:
        found = await cells.locate(sources, task)
        check_run(steps.run)
        if found is None:
            raise NoSuchTask(task)
        return await cells.cancel_task.at(sources, found.slot, task)

    async def attempt() -> str:
        await services.wait(partial(services.barrier.when_open, steps.run))
        if not sources.ledger.slots.cell:
            with steps.deadline.for_others(steps.services.gate, steps.run):
                return await services.ask(write)
        with steps.deadline.waiting():
            if steps.run.spec.guard == "majority":  # another cell cannot take part in a proposal
                await services.wait(partial(services.barrier.when_committed, steps.run))
            return await for_handler(sources, steps.run, in_its_cell)

    async def perform(steps: StepRunner) -> Any:
        if "/" not in task:
            raise NoSuchTask(f"{task!r} is no task id: a task is named KIND/KEY")
        with suppress(NoSuchTask):
            return await attempt()
        # It may be so new that only other replicas have it.
        await services.wait(partial(services.barrier.when_all_read, steps.run, heard_after=services.world.now()))
        with suppress(NoSuchTask):
            return await attempt()
        return ""

    return recorded(steps, "ctx.cancel", child_key(task, "").removesuffix(">"), perform, str)


def failures(
    services: EndingServices, agent: Agent, steps: StepRunner, key: object
) -> Coroutine[Any, Any, list[Failure]]:
    """See `Context.failures`."""
    kind = message_kind(steps.run)
    assert steps.run.turn is not None
    conversation = steps.run.turn.conversation

    async def effects_of(task: str) -> list[Any]:
        return await services.ask(lambda reply: reply(services.endings.effects_of(task)))

    async def read(steps: StepRunner) -> Any:
        recent: list[Failed] = await services.ask(lambda reply: reply(services.endings.recent(conversation, kind)))
        rows: list[Any] = []
        room = BATCH_BYTES_MAX
        for failed in reversed(recent):
            effects = await effects_of(failed.task)  # first: a task that expires meanwhile has no messages
            messages = await _messages_of(services, steps, failed.task) if failed.task != steps.run.task else []
            if messages and (size := sum(map(len, messages))) <= room:
                room -= size
                rows.insert(0, [list(failed), messages, *effects])
        return rows

    def restore(rows: Any) -> list[Failure]:
        return [
            _failure(Failed(*failed), messages, EffectList(*effects), agent, kind, kind)
            for failed, messages, *effects in rows
        ]

    return recorded(steps, FAILURES, key, read, restore)


async def failure_of_hook(services: EndingServices, agent: Agent, steps: StepRunner) -> Failure:
    """What the hook of this run is called with.

    Raises:
        PayloadInvalid: the failed task has expired, as it may before a hook that failed itself is retried.
    """
    run = steps.run
    fields = unpack_value(run.payload)
    effects = EffectList(*fields.pop("effects", ()))
    failed = Failed(**fields)
    messages = await _messages_of(services, steps, failed.task)
    if not messages:
        raise PayloadInvalid(f"the failed task {failed.task!r} is no longer known")
    kind = run.spec.kind.removeprefix(HOOK)
    return _failure(failed, messages, effects, agent, kind, kind if run.turn is None else message_kind(run))


async def _messages_of(services: EndingServices, steps: StepRunner, task: str) -> list[bytes]:
    stored: list[bytes] = await services.ask(lambda reply: reply(services.endings.inputs_of(task)))
    inputs = [await steps.services.values.load(one, steps.run, steps.deadline) for one in stored]
    return inputs[:1] + [packed for result in inputs[1:] for _, packed in unpack_value(result) or ()]


def _failure(
    failed: Failed, packed: Sequence[bytes], effects: EffectList, agent: Agent, kind: str, kind_of_messages: str
) -> Failure:
    payload = _restore(packed[0], agent.payload_type(kind))
    messages = [payload, *(_restore(one, agent.payload_type(kind_of_messages)) for one in packed[1:])]
    return Failure(
        task=failed.task,
        cause=failed.cause,
        error=failed.error,
        payload=payload,
        messages=messages,
        effects=effects.restore(),
        has_all_effects=effects.is_complete,
    )


def _restore(packed: bytes, annotation: Any) -> Any:
    try:
        return unpack_typed(packed, annotation, what="the payload")
    except PayloadInvalid:  # which may be why the task has failed
        return unpack_value(packed)
