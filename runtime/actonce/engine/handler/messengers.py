"""Finds the user for whom a task works, and decides at the task's end what that user must be told.

A *messenger* is a channel such as Telegram. Its user sees only the messages that are sent there, and never a task's
result or error. So two ends need a *notice*: a reminder has returned a text for the user, or a turn has failed while
the user waits for an answer. This module makes the `Notice`, and `notices.py` sends it in a task of its own.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

import msgspec

from actonce.engine.handler.services import HandlerServices
from actonce.features.chats.senders import Sender, find_origin, sender_of_reminder, store_sender, web_user_of
from actonce.features.chats.staff_jobs import WITHHELD, has_text, is_staff_job
from actonce.features.replay.operations import Operation
from actonce.model.conversations import split_conversation
from actonce.model.quotas import spent_notice_in
from actonce.model.run import Run
from actonce.tasks.finished import Finished
from actonce_crdt import Task, pack_value

log = logging.getLogger("actonce.handlers")

FAILED = "I could not finish my answer. A part of what you asked for may have been done."
ACTIONS_MAX = 20
"""How many of a failed task's last posts and children its notice names."""


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """The payload of the task that tells a user of another task's end."""

    to: Sender
    text: str | None = None
    """What the user is to read. None stands for the other task's result."""
    actions: list[str] | None = None
    """The posts and children with which the other task may have told the user itself. None stands for all."""


class Messenger:
    """What one run knows of its user."""

    def __init__(self, services: HandlerServices, run: Run) -> None:
        self._services = services
        self._run = run
        self.text = ""
        """What the user reads if the task fails. Empty until the agent loop has begun."""
        self.is_answering = False
        """The agent loop is running."""
        self._last_actions: list[Operation] = []
        """The posts and children that may have told the user of a failure. They become `Notice.actions`."""

    def set_answering(self, is_answering: bool) -> None:
        """Note that the agent loop begins or ends. No post up to here can have told of its end."""
        self.is_answering = is_answering
        self.text = self.text or FAILED
        self._last_actions.clear()

    def note_action(self, operation: Operation) -> None:
        """Remember a post or a child if it comes after the agent loop, or while the handler deals with an error."""
        has_loop_begun = bool(self.text)
        if not self.is_answering and (has_loop_begun or operation.handles_error):
            self._last_actions.append(operation)

    async def origin(self) -> str | Sender | None:
        """Return the web chat's user or the messenger's sender for whom the task works."""
        services = self._services
        run = self._run
        if run.spec.channel is not None and web_user_of(run.conversation) is None:
            # The task's own payload names the sender, which spares each turn a trip to the engine.
            return await self._sender_in(run.spec.kind, run.payload)
        find = partial(find_origin, services.agent, services.ledger, services.memory, self._run.task)
        found: str | Sender | Task | None = await services.ask(lambda reply: reply(find()))
        if not isinstance(found, Task):
            return found
        return await self._sender_in(found.kind, found.payload)

    async def _sender_in(self, kind: str, payload: bytes) -> Sender | None:
        """Return the sender of the channel's message that this payload holds, if it holds one."""
        message = await self._services.values.unpack(payload, self._run)
        match message:
            case {"id": number, "chat": chat}:  # a task that was submitted by hand may have any payload
                return Sender(kind, message.get("sender", ""), chat, message.get("thread"), number or None)
        return None

    async def user(self) -> str | None:
        """Return the name under which `limit_per_user` counts. A sender's name cannot be that of a web chat's user."""
        origin = await self.origin()
        if isinstance(origin, Sender):
            return f"{origin.channel}\0{origin.user}" if origin.user else None
        return origin

    async def schedule_note(self) -> Callable[[str], None] | None:
        """Return a function by which the engine stores the sender for a new schedule, or None without a sender."""
        has_channel = any(spec.channel for spec in self._services.agent.tasks.values())
        sender = await self.origin() if has_channel and self._run.conversation else None
        if not isinstance(sender, Sender):
            return None
        sender = sender._replace(message=None, gets_reminder=self.is_answering or sender.gets_reminder)
        return partial(store_sender, self._services.memory, self._run.conversation, sender)

    async def notice(self, ended: Finished) -> bytes | None:
        """Return the packed `Notice` for a task that ends in this way, if any is due."""
        run = self._run
        if ended.result is not None:  # after a success, only the result of a reminder is sent
            await self._warn_if_web_chat_withholds(ended.result)
            to = sender_of_reminder(self._services.memory, run.conversation, run.task)
            if to is None or ended.result == pack_value(None) or run.spec.send_result == "never":
                return None
            may_be_for_user = to.gets_reminder or run.spec.send_result == "always"
            return _packed(Notice(to=to)) if may_be_for_user else None

        text = spent_notice_in(ended.error.encode(errors="replace")) or self.text  # a spent quota has its own text
        if not text or not run.spec.channel:
            return None
        sender = await self.origin()
        if not isinstance(sender, Sender):
            return None
        action_ids = [action.id for action in self._last_actions[-ACTIONS_MAX:]]
        return _packed(Notice(to=sender, text=text, actions=action_ids))

    async def _warn_if_web_chat_withholds(self, result: bytes) -> None:
        """Tell the developer, once for each kind, why the text of a scheduled task does not appear in its chat."""
        services, run = self._services, self._run
        kind = run.spec.kind
        if not run.is_reminder or not run.conversation or run.spec.send_result != "auto":
            return
        chat_kind = split_conversation(run.conversation)[0]
        if chat_kind == kind or chat_kind not in services.agent.chats or kind in services.warned_kinds:
            return

        def is_withheld() -> bool:
            return is_staff_job(services.agent, services.ledger.view_of(run.task), kind, run.task)

        if has_text(result) and await services.ask(lambda reply: reply(is_withheld())):
            services.warned_kinds.add(kind)
            log.warning(WITHHELD, kind)


def _packed(notice: Notice) -> bytes:
    return pack_value(msgspec.to_builtins(notice))
