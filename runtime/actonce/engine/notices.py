"""What runs in place of the handler in a task that sends a messenger's user a reminder, or tells them of a failure.

It is a task of its own, like a resend, so the history of the other task still fits its handler in a retry.
"""

from __future__ import annotations

from typing import Any

import msgspec

from actonce.engine.context import handling
from actonce.engine.context_calls import Calls
from actonce.engine.messengers import Notice
from actonce.features.replay.history import History
from actonce.features.replay.records import CHILD
from actonce.features.steps.api import inside
from actonce.storage.ledger import Ledger
from actonce_crdt import Done


async def send_notice(calls: Calls, payload: Any) -> None:
    """Send the notice, unless the bot has told the user itself, or an operator has retried the task."""
    services, run = calls.services, calls.run
    ledger = services.for_sources.ledger
    notice = msgspec.convert(payload, Notice)
    assert run.submission is not None
    task, *hooks = run.submission.after
    done: Done | None = await services.ask(lambda reply: reply(ledger.task(task).done))
    if not run.effects and (done is None or done.ok != (notice.text is None)):
        return
    for other, actions in [(task, notice.actions), *((hook, None) for hook in hooks)]:
        if not run.effects and await _may_have_told(calls, notice, other, actions):
            return
    text = notice.text or (done and await services.values.unpack(done.result, run))
    spec = services.agent.tasks.get(notice.to.channel)
    if isinstance(text, str) and spec is not None and spec.channel is not None:
        inside.set("")
        with handling(calls) as ctx:
            to = notice.to
            await spec.channel.send(ctx, to.chat, text, thread=to.thread, reply_to=to.message, key="notice")


async def _may_have_told(calls: Calls, notice: Notice, task: str, actions: list[str] | None) -> bool:
    """Whether one of these actions of a task is a post to the user's chat, or a child, which may make one."""
    services = calls.services
    history: History = await services.ask(lambda reply: reply(_history_of(services.for_sources.ledger, task)))
    for action in history.records if actions is None else actions:
        if action in history.records and history.records[action].group.type == CHILD:
            return True
        if (intent := history.intent_of(action)) is not None and intent.sink == notice.to.channel:
            body = await services.values.unpack(intent.body, calls.run)
            if isinstance(body, dict) and str(body.get("chat")) == str(notice.to.chat):
                return True
    return False


def _history_of(ledger: Ledger, task: str) -> History:
    view = ledger.view_of(task)
    effects = [view.effects[key] for key in view.effects_of(task)]
    return History(task=task, steps=view.steps_of(task), lineage=(), effects=effects, reopened=0)
