"""The ids that a page of the AI SDK has for its messages. An edit or a regeneration keeps the id of the message."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from itertools import chain, repeat

from actonce.core.errors import ActonceError
from actonce.facade.status.chats import ChatTurn
from actonce.facade.status.selection import Cursor
from actonce.facade.status.steps import paced
from actonce.features.waits.questions import Sent, bounded, notes_in
from actonce.server.http.chats.conversation import Conversation

ID_CHARS_MAX = 1_000
TURNS_AT_FIRST = 2
"""Most readers want only the new turn and the one before it."""
TURNS_AT_ONCE = 20
_RERUN = re.compile(r"(.+/[0-9a-f]{24})-\d+")
"""The task of a message that has run before: see `Conversation.turns_of_message`."""


def answer_id(task: str, after: int) -> str:
    """Of the assistant's message that begins after the turn's question with this number."""
    return f"{task}#{after}"


def sent_as(turn: ChatTurn) -> Sent:
    """A message that has come by another protocol has the id of its turn."""
    return dict(notes_in(turn.steps, Sent)).get("") or Sent(id=turn.task)


def place(turn: ChatTurn) -> Cursor:
    return Cursor(turn.stamp, turn.task)


def place_before(chat: Conversation, turn: ChatTurn) -> Cursor:
    """Where the chat goes on below this turn, which may have replaced others."""
    if (replaces := sent_as(turn).replaces) is not None:
        return min(Cursor(*replaces), place(turn))
    rerun = _RERUN.fullmatch(turn.task)
    first = chat.find_turn(rerun[1]) if rerun else None
    return place_before(chat, first) if first is not None and first.stamp < turn.stamp else place(turn)


async def shown_turns(chat: Conversation, cursor: Cursor | None = None) -> AsyncGenerator[ChatTurn]:
    """Newest first, without those that an edit or a regeneration has removed from the page."""
    for limit in chain([TURNS_AT_FIRST], repeat(TURNS_AT_ONCE)):
        page = await paced(chat.call.queries.chat_turns(chat.id, limit=limit, cursor=cursor, with_foreign=True))
        for turn in page.rows:
            if cursor is None or place(turn) < cursor:
                cursor = place_before(chat, turn)
                yield turn
        if page.next is None:
            return
        cursor = min(cursor or page.next, page.next)


async def reminders_kept_by(chat: Conversation, turn: ChatTurn) -> list[ChatTurn]:
    """List the reminders among the turns that this one has replaced, newest first. They stay in the chat."""
    reminders = []
    first = place_before(chat, turn)
    cursor: Cursor | None = place(turn)
    while cursor is not None and cursor > first:
        page = await paced(chat.call.queries.chat_turns(chat.id, limit=TURNS_AT_ONCE, cursor=cursor, with_foreign=True))
        reminders += [one for one in page.rows if one.payload is None and place(one) > first]
        cursor = page.next
    return reminders


async def keep_id(chat: Conversation, turn: ChatTurn, *, key: str, message_id: str, text: str, rewrites: bool) -> None:
    """Note the id of the message with this key, if it has become `turn` or has answered one of its approvals.

    The message is accepted already, so nothing here may refuse it. Without the note, it gets another id.
    """
    is_reply = key in turn.replies
    subject = key if is_reply else ""
    if len(message_id) > ID_CHARS_MAX or not (is_reply or turn.task == chat.task_of(key)):
        return
    if subject in dict(notes_in(turn.steps, Sent)):
        return
    with suppress(ActonceError):
        replaced = await turn_with_id(chat, message_id, place(turn)) if rewrites and not is_reply else None
        replaces = None if replaced is None else place_before(chat, replaced)[:2]
        sent = Sent(id=message_id, text=bounded(text) if is_reply else "", replaces=replaces)
        chat.call.commands.record_sent(turn.task, subject, sent)


async def tasks_from(chat: Conversation, message_id: str, first: ChatTurn | None) -> list[str]:
    """List the shown turns that answer a message and all later ones, newest first.

    Args:
        first: the message's first turn. It gives the place of a message that another tab has removed.
    """
    tasks: list[str] = []
    async with aclosing(shown_turns(chat)) as turns:
        async for turn in turns:
            if first is not None and place(turn) < place(first):
                return tasks
            if turn.payload is not None:
                tasks.append(turn.merged_into or turn.task)
            if sent_as(turn).id == message_id:
                return tasks
    return tasks if first is not None else []


async def turn_with_id(chat: Conversation, message_id: str, below: Cursor | None = None) -> ChatTurn | None:
    """The latest that the chat shows."""
    async with aclosing(shown_turns(chat, below)) as turns:
        async for turn in turns:
            if sent_as(turn).id == message_id:
                return turn
    return None


async def newest_message(chat: Conversation) -> ChatTurn | None:
    """The turn of the last message of the user that the chat shows."""
    async with aclosing(shown_turns(chat)) as turns:
        async for turn in turns:
            if turn.payload is not None:
                return turn
    return None
