"""Compares a run with its task's history after the handler has returned, and before the task succeeds.

Some differences show only at the end. A replay may have left out a post that an earlier run has sent, or a handler may
not have awaited a call. Most of these are only reported. But if an earlier run has consumed a message of the
conversation that this run never received, that message is queued again, so that it is not lost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from actonce.engine.handler.actions import Actions
from actonce.engine.handler.services import HandlerServices
from actonce.features.conversations.taking import TAKE
from actonce.features.replay.exact import STEP_ADVICE
from actonce.features.replay.recorded import messages_in
from actonce.features.replay.records import ACTIONS, STEP
from actonce.features.steps.api import StepRunner
from actonce.features.steps.attempt import Replay
from actonce.model.run import Run
from actonce.tasks.children import check_run, child_key
from actonce.tasks.intake.inbox import task_id
from actonce.tasks.readiness import Terms
from actonce.tasks.values import Hold
from actonce_crdt import Step


async def conclude(services: HandlerServices, steps: StepRunner, actions: Actions) -> None:
    """Report what the run has left out, and queue the messages again that it has consumed without seeing them.

    Raises:
        StepsChanged: the handler has caught a divergence, or a write to memory would be lost.
    """
    replay = steps.replay
    run = steps.run
    with replay.checking():
        steps.thread_writes.check_none_lost()
        replay.check_end(has_returned=True)
    await replay.before_new(None)
    for what in [*actions.unfinished.values(), *steps.unfinished_effects()]:
        replay.report(f"{what} was not awaited, so the task has ended without it: add `await`")
    if replay.matcher.unused:
        replay.report_omissions("")
    if replay.reads.is_active:
        replay.report_reuses()
    for difference in differences_of(replay):
        replay.report(difference)
    if steps.services.intercept is not None:  # a test may inject a fault here
        with steps.deadline.waiting():
            await steps.services.intercept(run, "return")
    if not replay.may_skip_steps:
        # These are the calls of `ctx.take_messages` by earlier runs. The executor learns which this run did not reach.
        recorded_takes = (label for label in replay.history.recorded.results if label.startswith(TAKE))
        run.unseen_steps |= frozenset(recorded_takes) - replay.matcher.delivered
    if run.turn is not None and steps.has_waited_for_message:
        ends: list[tuple[Step, bool]] = await services.ask(lambda reply: reply(services.steps.consumed_messages(run)))
        for step, is_current in ends:
            has_reached_handler = is_current and step.name in replay.matcher.delivered
            if not has_reached_handler:
                await _queue_again(services, steps, step)


def differences_of(replay: Replay) -> Iterator[str]:
    """Describe each place where the run has gone on with a record that does not quite fit."""
    for record, operation in replay.matcher.stand_ins.items():
        if record.group.type in ACTIONS and not operation.has_statement_of(record) and not record.is_legacy:
            yield f"{record.id} was made by other code, and stands in for a {record.group.type} that was left out"
        # The record of an earlier release does not show whether its step was given the current time.
        has_unproven_input = record.fields is None and operation.fields is not None and operation.readings is None
        is_unchanged_step = record.group.type == STEP and record.has_outcome and not replay.matcher.is_deployed(record)
        if has_unproven_input and is_unchanged_step and not (record.is_legacy or operation.may_differ):
            yield f"step {record.id!r} had finished with other input, which would stop a newer task: {STEP_ADVICE}"
    for key in replay.questions.answered_otherwise:
        yield f"it took an answer to {key} as that was sent, but a replay computed other content: use a step"


async def _queue_again(services: HandlerServices, steps: StepRunner, step: Step) -> None:
    """Make a new turn of the message, if any, with which this wait has ended."""
    run = steps.run
    assert run.turn is not None
    messages = messages_in(await services.values.unpack(step.result, run, steps.deadline))
    if not messages:
        return
    [(consumed, payload)] = messages  # the id of the consumed turn, and its message
    task = task_id(run.spec.kind, child_key(consumed, "again"))
    terms = Terms(conversation=run.turn.conversation)
    with Hold() as hold:
        stored = await services.values.store(payload, run, steps.deadline, hold=hold)
        await services.wait(partial(services.conversations.when_writable, run))
        with steps.deadline.for_others(services.gate, run):
            await services.wait(partial(_add_turn, services, run, task, stored, terms))
    steps.replay.report(f"it consumed the message {consumed} but did not use it, so that is queued again as {task}")


def _add_turn(
    services: HandlerServices, run: Run, task: str, payload: bytes, terms: Terms, reply: Callable[[], None]
) -> None:
    """On the engine thread: write the new turn, and reply when it has taken effect."""
    check_run(run)
    services.commits.commit(run, partial(services.inbox.add, task, run.spec.kind, payload, terms), reply)
