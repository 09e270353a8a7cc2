"""What runs in place of the handler in a task that sends a messenger's user a reminder, or tells them of a failure.

Such a message is a *notice*, and `messengers.py` decides on it when the other task ends. It is sent by a task of its
own, like a resend, so that the history of the other task still fits its handler in a retry. A notice is dropped if the
other task has been retried meanwhile, or may have told the user itself.
"""

from __future__ import annotations

import logging
from typing import Any

import msgspec

from actonce.engine.context import handling
from actonce.engine.handler.context_calls import Calls
from actonce.engine.handler.messengers import Notice
from actonce.features.chats.staff_jobs import WITHHELD
from actonce.features.replay.history import History
from actonce.features.replay.records import ACTIONS, CHILD
from actonce.features.steps.api import inside
from actonce.storage.ledger import Ledger
from actonce_crdt import Done

log = logging.getLogger("actonce.handlers")


async def send_notice(calls: Calls, payload: Any) -> None:
    """Send the notice if it is still due. One that an earlier attempt has begun to send is always completed."""
    services, run = calls.services, calls.run
    ledger = services.ledger
    notice = msgspec.convert(payload, Notice)
    assert run.submission is not None
    task, *hooks = run.submission.after  # the task that the notice is about, and its failure handlers
    done: Done | None = await services.ask(lambda reply: reply(ledger.task(task).done))
    is_result = notice.text is None
    has_begun = bool(run.effects)
    if not has_begun and (done is None or done.ok != is_result):
        return  # an operator has retried the task
    text = notice.text or (done and await services.values.unpack(done.result, run))
    spec = services.agent.tasks.get(notice.to.channel)
    if not isinstance(text, str) or spec is None or spec.channel is None:
        return
    if not has_begun:
        if is_result and not await _is_result_for_user(calls, notice, task):
            return
        if not is_result and await _has_told_of_failure(calls, notice, task, hooks):
            return
    inside.set("")  # no step encloses what follows
    with handling(calls) as ctx:
        to = notice.to
        await spec.channel.send(ctx, to.chat, text, thread=to.thread, reply_to=to.message, key="notice")


async def _is_result_for_user(calls: Calls, notice: Notice, task: str) -> bool:
    """Whether the text that a scheduled task has returned goes to the chat.

    A task that has acted is no plain reminder, and its text is probably a report for operators. The stored history
    decides that, since a replay does not come to every action of an earlier attempt.
    """
    spec = calls.run.spec  # a notice has the kind of its task
    if spec.send_result != "auto":
        return spec.send_result == "always"
    history = await _read_history(calls, task)
    actions = [record.id for record in history.records.values() if record.group.type in ACTIONS]
    if not actions and not history.intents:
        return True
    warned_kinds = calls.services.warned_kinds
    if spec.kind not in warned_kinds and not await _has_posted_to_chat(calls, notice, history, actions):
        warned_kinds.add(spec.kind)
        log.warning(WITHHELD, spec.kind)
    return False


async def _has_told_of_failure(calls: Calls, notice: Notice, task: str, hooks: list[str]) -> bool:
    """Whether the task or its hook has posted to the user's chat, or has spawned a child, which may do so."""
    # Of the task itself, only the actions count that the notice names. Of a failure handler, all do.
    tellers = [(task, notice.actions), *((hook, None) for hook in hooks)]
    for teller, named_actions in tellers:
        history = await _read_history(calls, teller)
        actions = list(history.records) if named_actions is None else named_actions
        if any(action in history.records and history.records[action].group.type == CHILD for action in actions):
            return True
        if await _has_posted_to_chat(calls, notice, history, actions):
            return True
    return False


async def _has_posted_to_chat(calls: Calls, notice: Notice, history: History, actions: list[str]) -> bool:
    """Whether one of these actions is a post to the user's chat."""
    for action in actions:
        intent = history.intent_of(action)
        if intent is not None and intent.sink == notice.to.channel:
            body = await calls.services.values.unpack(intent.body, calls.run)
            if isinstance(body, dict) and str(body.get("chat")) == str(notice.to.chat):
                return True
    return False


async def _read_history(calls: Calls, task: str) -> History:
    services = calls.services
    history: History = await services.ask(lambda reply: reply(_history_of(services.ledger, task)))
    return history


def _history_of(ledger: Ledger, task: str) -> History:
    view = ledger.view_of(task)
    effects = [view.effects[key] for key in view.effects_of(task)]
    return History(task=task, steps=view.steps_of(task), lineage=(), effects=effects, reopened=0)
