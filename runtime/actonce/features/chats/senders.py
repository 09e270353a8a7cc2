"""Finds the person for whom a task works: the user of a web chat, or the sender of a messenger's message.

A child has its parent's. A schedule outlives the task that made it, so its conversation's memory keeps its sender.
"""

from __future__ import annotations

from typing import NamedTuple

from actonce.core.user_keys import user_of
from actonce.features.memory.scopes import internal_name
from actonce.features.memory.service import Memory
from actonce.features.schedules.occurrences import read_occurrence
from actonce.model.agent import Agent
from actonce.model.conversations import split_conversation
from actonce.model.writes import Put
from actonce.storage.ledger import Ledger
from actonce_crdt import Task, pack_value, place, unpack_value

ANCESTORS_MAX = 100
SENDERS = "schedule-senders"


class Sender(NamedTuple):
    """Who has written to a channel, and where."""

    channel: str
    user: str
    chat: str
    thread: str | None
    message: str | None
    gets_reminder: bool = False
    """A tool of the agent loop has made the schedule, so the results of its occurrences may go to the chat."""


def find_origin(agent: Agent, ledger: Ledger, memory: Memory, task: str) -> str | Sender | Task | None:
    """Return the web chat's user, the schedule's sender or the channel's task from which a task descends."""
    for _ in range(ANCESTORS_MAX):
        state = ledger.task_if_intact(task)
        if (user := web_user_of(state.conversation)) is not None:
            return user
        if state.task is None:
            break
        if (spec := agent.tasks.get(state.task.kind)) is not None and spec.channel is not None:
            return state.task
        if not state.task.parent:
            return sender_of_reminder(memory, state.conversation, task)
        task = state.task.parent
    return None


def channel_origin(agent: Agent, ledger: Ledger, memory: Memory, task: str) -> Task | str:
    """Return the channel's task from which a task descends, or the id of its schedule's sender, or else ""."""
    origin = find_origin(agent, ledger, memory, task)
    if isinstance(origin, Sender):
        return str(origin.user)
    return origin if isinstance(origin, Task) else ""


def web_user_of(conversation: str) -> str | None:
    """Return the user whose web chat this conversation is, if any."""
    return user_of(split_conversation(conversation)[1]) if conversation else None


def sender_of_reminder(memory: Memory, conversation: str, task: str) -> Sender | None:
    """Return the sender for whom the schedule of this occurrence was made. Any thread."""
    if not conversation or (occurrence := read_occurrence(task)) is None:
        return None
    known = memory.store.place_state(
        place("m", internal_name(conversation, SENDERS), occurrence.schedule), partial=True
    )
    return next((Sender(*unpack_value(write.value)) for write in known.values(0)), None)


def store_sender(memory: Memory, conversation: str, sender: Sender, schedule: str) -> None:
    """Record for whom a schedule is made."""
    name = internal_name(conversation, SENDERS)
    known = memory.store.place_state(place("m", name, schedule), partial=True)
    memory.write([Put("m", name, schedule, pack_value(list(sender)), known.context())], "")
