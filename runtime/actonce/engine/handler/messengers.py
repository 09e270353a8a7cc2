"""Decides at the end of an attempt what a messenger's user is to be told. `engine/handler/notices.py` sends that."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import msgspec

from actonce.engine.handler.services import HandlerServices
from actonce.features.chats.senders import Sender, find_origin, sender_of_reminder, store_sender, web_user_of
from actonce.features.replay.operations import Operation
from actonce.model.quotas import spent_notice_in
from actonce.model.run import Run
from actonce.tasks.executor import Finished
from actonce_crdt import Task, pack_value

FAILED = "I could not finish my answer. A part of what you asked for may have been done."
ACTIONS_MAX = 20


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """The payload of the task that tells a user of another task's end."""

    to: Sender
    text: str | None = None
    """None stands for that task's result."""
    actions: list[str] | None = None
    """The posts and children with which it may have told the user itself. None stands for all."""
    effect: str = ""
    """Release 0.7.0 takes the task for the resend of this effect, and fails it without calling a handler."""


class Messenger:
    """What one attempt knows of its user."""

    def __init__(self, services: HandlerServices, run: Run) -> None:
        self._services = services
        self._run = run
        self.text = ""
        """What the user reads if the task fails. Empty until the agent loop has begun."""
        self.is_answering = False
        """The agent loop is running."""
        self._last_actions: list[Operation] = []

    def set_answering(self, is_answering: bool) -> None:
        """Note that the agent loop begins or ends. No post up to here can have told of its end."""
        self.is_answering = is_answering
        self.text = self.text or FAILED
        self._last_actions.clear()

    def note_action(self, operation: Operation) -> None:
        """Note a post or a child that follows the loop, or an error."""
        if not self.is_answering and (self.text or operation.handles_error):
            self._last_actions.append(operation)

    async def origin(self) -> str | Sender | None:
        """Return the web chat's user or the messenger's sender for whom the task works."""
        services = self._services
        run = self._run
        if run.spec.channel is not None and web_user_of(run.conversation) is None:
            return await self._sender_in(run.spec.kind, run.payload)  # which spares each turn a trip to the engine
        find = partial(find_origin, services.agent, services.ledger, services.memory, self._run.task)
        found: str | Sender | Task | None = await services.ask(lambda reply: reply(find()))
        if not isinstance(found, Task):
            return found
        return await self._sender_in(found.kind, found.payload)

    async def _sender_in(self, kind: str, payload: bytes) -> Sender | None:
        match message := await self._services.values.unpack(payload, self._run):
            case {"id": number, "chat": chat}:  # a task that was submitted by hand may have any payload
                return Sender(kind, message.get("sender", ""), chat, message.get("thread"), number or None)
        return None

    async def user(self) -> str | None:
        """Return the name under which `limit_per_user` counts. No web chat's user has that of a sender."""
        origin = await self.origin()
        if isinstance(origin, Sender):
            return f"{origin.channel}\0{origin.user}" if origin.user else None
        return origin

    async def schedule_note(self) -> Callable[[str], None] | None:
        """Return what records the sender of a new schedule on the engine, if it has one."""
        has_channel = any(spec.channel for spec in self._services.agent.tasks.values())
        sender = await self.origin() if has_channel and self._run.conversation else None
        if not isinstance(sender, Sender):
            return None
        sender = sender._replace(message=None, gets_reminder=self.is_answering or sender.gets_reminder)
        return partial(store_sender, self._services.memory, self._run.conversation, sender)

    async def notice(self, how: Finished) -> bytes | None:
        """Return the packed `Notice` for a task that ends so, if any is due."""
        run = self._run
        if how.result is not None:
            to = sender_of_reminder(self._services.memory, run.conversation, run.task)
            if to is None or how.result == pack_value(None) or run.spec.send_result == "never":
                return None
            may_be_for_user = to.gets_reminder or run.spec.send_result == "always"
            return _packed(Notice(to=to)) if may_be_for_user else None
        text = spent_notice_in(how.error.encode(errors="replace")) or self.text
        if not (text and run.spec.channel and isinstance(sender := await self.origin(), Sender)):
            return None
        return _packed(Notice(to=sender, text=text, actions=[one.id for one in self._last_actions[-ACTIONS_MAX:]]))


def _packed(notice: Notice) -> bytes:
    return pack_value(msgspec.to_builtins(notice))
