"""The handler side of a conversation: its memory, `ctx.conversation`, and `ctx.next_message`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from actonce.core.errors import ConfigError
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.user_keys import user_of
from actonce.features.conversations.messages import FROM_ANYONE, MESSAGE, Messages
from actonce.features.conversations.senders import is_of_channel
from actonce.features.conversations.taking import Taking
from actonce.features.memory.api import MemoryView
from actonce.features.memory.scopes import scope_of
from actonce.features.waits.deadlines import Until
from actonce.features.waits.specs import WaitSpec
from actonce.model.agent import Agent
from actonce.model.conversations import split_conversation
from actonce.model.run import Run
from actonce.tasks.deadline import AttemptDeadline
from actonce.tasks.values import Values
from actonce_crdt import Json, Turn

NEXT_MESSAGE = "ctx.next_message"
"""Begins the names of its steps."""


class Conversation(MemoryView):
    """The memory of one conversation, with the interface of `MemoryView`. No other conversation can see it.

    A turn sees the writes of all earlier turns. Its own writes commit together with those to `ctx.memory`, and count
    towards the same limits. Merge functions do not apply.

    Once `submit` has returned, every later turn runs after that one, whichever replica receives it and whatever the
    clocks say. Turns that are submitted at the same moment run in either order, and `priority` decides only between
    conversations. A turn with `delay=`, `not_before=` or `after=` joins the end of the queue when it is due. So does a
    failed turn that an operator retries.

    Two kinds never share a conversation, even for the same key. Only failure hooks and reminders run in the
    conversation that they came from. The attribute `key` is the conversation's key, as text.
    """

    def __init__(self, memory: MemoryView, run: Run) -> None:
        """
        Raises:
            ConfigError: the task belongs to no conversation.
        """
        conversation = _turn_of(run).conversation
        self._transaction = memory._transaction
        self._scope = scope_of(conversation)
        self.kind = split_conversation(conversation)[0]
        """The kind of its turns. The task of a reminder or a hook has another."""
        self.key = split_conversation(conversation)[1]
        """The conversation's key, as text."""

    @property
    def user(self) -> str | None:
        """The user whose chat this is, as a user token has named them. None for any other conversation."""
        return user_of(self.key)

    def reserve(self, name: str) -> None:
        """Keep a name to one turn at a time. Call it before any step or post.

        A reminder may run while an earlier turn waits for a person. If that turn has used or reserved the name, the
        reminder goes no further than this call, and is replayed when the turn has ended.

        Without this call, a reminder that replaces the value also finishes only after that turn. But its steps may run
        again, and its posts may have quoted the old value.
        """
        self._transaction.reserve(self._name(name))

    @property
    def was_erased(self) -> bool:
        """Whether it has ever been erased. Ask before you fill an empty conversation from another database."""
        return self._transaction.was_erased(self._scope)


@dataclass(frozen=True, slots=True, kw_only=True)
class MessageServices(ThreadBridge):
    """The parts of a replica that `ctx.next_message` and `ctx.take_messages` use."""

    messages: Messages
    taking: Taking
    values: Values


def message_spec(
    services: MessageServices, agent: Agent, run: Run, deadline: AttemptDeadline, timeout: Until | None, *, anyone: bool
) -> WaitSpec:
    """The wait behind `Context.next_message`. It records the payload, because the consumed turn may expire first.

    Raises:
        ConfigError: the task belongs to no conversation.
    """
    annotation = agent.payload_type(message_kind(run))

    async def expand(wakeup: Any) -> Json:
        task = wakeup[MESSAGE]
        stored: bytes = await services.ask(lambda reply: reply(services.messages.payload_of(task)))
        return [task, await services.values.load(stored, run, deadline)]

    async def resolve(recorded: Any) -> Any:
        return run.read_payload(recorded[1], annotation)

    name = FROM_ANYONE if anyone and is_of_channel(agent, run.conversation) else ""
    # The label keeps the name out of the steps, so a deploy may add `anyone=True` while tasks wait.
    return WaitSpec(
        source=MESSAGE,
        name=name,
        call=NEXT_MESSAGE,
        label=NEXT_MESSAGE,
        timeout=timeout,
        expand=expand,
        resolve=resolve,
    )


def message_kind(run: Run) -> str:
    """The kind of the messages in a run's conversation. A reminder or a hook has another.

    Raises:
        ConfigError: the task belongs to no conversation.
    """
    return split_conversation(_turn_of(run).conversation)[0]


def _turn_of(run: Run) -> Turn:
    if run.turn is None:
        raise ConfigError(
            f"task {run.task!r} belongs to no conversation: submit it with conversation=KEY, or declare "
            f"@agent.task({run.spec.kind!r}, conversation=lambda payload: KEY)"
        )
    return run.turn
