"""Lists the chats of one user, the latest first. Read-only.

The ids of a user's conversations share a prefix, here called `owner`, so they are one range of the index of
conversations. That index is ordered by id, so each page reads the whole range and sorts it by the time of the last
activity. In a `Cursor` of this listing, `stamp` holds that time and `task` the chat's id.
"""

from __future__ import annotations

from typing import TypedDict

from actonce.core.times import moment
from actonce.core.user_keys import chat_of
from actonce.engine.engine import Engine
from actonce.facade.status import memory as memory_report
from actonce.facade.status.chats import list_turns
from actonce.facade.status.selection import Cursor
from actonce.facade.status.steps import Steps
from actonce.features.conversations.deletion import last_active_ms
from actonce.features.conversations.titles import read_title
from actonce.features.memory.scopes import AFTER_SCOPES, CONVERSATION_INDEX, scope_of
from actonce.model.conversations import split_conversation
from actonce.storage.archive_rows import conversation_link
from actonce_crdt import ERASED


class UserChat(TypedDict):
    """A chat, by the id that its page gave it. Until it is renamed, `title` is the start of its first text."""

    id: str
    title: str | None
    updated: str


class UserChats(TypedDict):
    """The latest chats first. `earlier` is the cursor of the next page, if there is one."""

    chats: list[UserChat]
    earlier: str | None


def user_chats(engine: Engine, owner: str, *, limit: int, cursor: Cursor | None) -> Steps[UserChats]:
    """Read a page, without empty chats. It reads one index entry for each chat of this owner, and no others."""
    store = engine.memory.store
    found = []
    for conversation, state in store.scan("m", CONVERSATION_INDEX, after=owner):
        if not conversation.startswith(owner):
            break
        if (active_ms := last_active_ms(state)) is not None:
            position = (active_ms, chat_of(conversation))
            if cursor is None or position < (cursor.stamp, cursor.task):
                found.append((*position, conversation))
        yield
    archive = engine.ledger.archive
    # While archive rows may be missing, a chat may only seem empty, so all chats are listed.
    may_lack_rows = bool(archive.incomplete) or not archive.head.complete
    chats: list[UserChat] = []
    last = None
    for active_ms, chat, conversation in sorted(found, reverse=True):
        if may_lack_rows or (yield from has_content(engine, conversation)):
            if len(chats) == limit:
                return UserChats(chats=chats, earlier=last)
            chats.append(UserChat(id=chat, title=read_title(store, conversation), updated=moment(active_ms / 1000)))
            last = Cursor(active_ms, chat).encode()
        yield
    return UserChats(chats=chats, earlier=None)


def has_content(engine: Engine, conversation: str) -> Steps[bool]:
    """Whether a chat has a turn, memory or a reminder that is still to come. A title does not count."""
    scope = scope_of(conversation)
    if scope not in engine.ledger.eraser.dirty and _ends_with_archived_turn(engine, conversation):
        return True
    if (yield from list_turns(engine, conversation, limit=1, cursor=None, with_foreign=True)).rows:
        return True
    now_ms = int(engine.world.wall() * 1000)
    names = yield from memory_report.names(engine.memory, scope, now_ms, 1, scope + AFTER_SCOPES)
    return bool(names) or engine.schedules.has_any(conversation)


def _ends_with_archived_turn(engine: Engine, conversation: str) -> bool:
    """Whether the chat's newest archive row is a turn that is not erased. This usual case needs no row decoded."""
    row = next(engine.ledger.archive.linked(conversation_link(conversation), reverse=True), None)
    return row is not None and row.kind == split_conversation(conversation)[0] and row.state != ERASED
