"""The version of a chat, by which a page hears that it has changed, and finds out from where on.

A replica remembers nothing of a page, and equal turns give equal versions on every replica.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable
from contextlib import ExitStack, suppress
from typing import NamedTuple

import anyio

from actonce.core.errors import ActonceError, PayloadInvalid
from actonce.core.json_text import digest
from actonce.core.streams import KEEP_ALIVE_S
from actonce.facade.status.chats import ChatTurn
from actonce.facade.status.selection import Cursor
from actonce.facade.status.steps import paced
from actonce.features.chats.passages import passage_notes
from actonce.features.chats.service import conversation_topic
from actonce.features.waits.questions import Reason, Sent, notes_in
from actonce.server.http.chats.ai_sdk_ids import answer_id
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.following import KEEP_ALIVE, data_line
from actonce.server.http.responses import Refused
from actonce.server.http.waking import Wakeup

WATCHED_TURNS = 10
"""A version covers this many turns that had ended, as many after them, and the earlier ones that may be retried."""
PAUSE_S = 0.2
"""Between two looks at a chat, which each step of a running turn would cause."""


class Version(NamedTuple):
    """Digests of the turns up to `settled`, which have all ended, of the message after them, and of all the rest."""

    settled: Cursor | None
    of_settled: str
    of_next: str
    of_rest: str

    def encode(self) -> str:
        return ".".join((self.settled.encode() if self.settled else "", *self[1:]))

    @classmethod
    def decode(cls, text: str) -> Version:
        """
        Raises:
            PayloadInvalid: it is no version.
        """
        match text.split("."):
            case [settled, of_settled, of_next, of_rest]:
                return cls(Cursor.decode(settled) if settled else None, of_settled, of_next, of_rest)
        raise PayloadInvalid(f"since={text[:80]!r} is not the `version` of an earlier answer")


async def read_version(chat: Conversation) -> Version:
    return await _version_of(chat, await _turns(chat, None, WATCHED_TURNS + 1))


async def _version_of(chat: Conversation, latest: list[ChatTurn]) -> Version:
    unfinished = [turn for turn in latest if turn.done is None and turn.said is None]
    if (current := chat.call.queries.current_chat_turn(chat.id)) is not None:
        unfinished.append(current)
    border = min(((turn.stamp, turn.task) for turn in unfinished), default=None)
    rest = [turn for turn in latest if border is not None and (turn.stamp, turn.task) >= border]
    settled = next((Cursor(turn.stamp, turn.task) for turn in latest[len(rest) :]), None)
    of_next = message_digest(rest[-1]) if rest else ""
    ended = latest[len(rest) :][:WATCHED_TURNS]
    has_all = len(ended) == WATCHED_TURNS or len(latest) <= WATCHED_TURNS
    of_settled = _ended_digest(chat, ended) if ended and has_all else await settled_digest(chat, settled)
    return Version(settled, of_settled, of_next, _digest([*rest, *unfinished]))


async def settled_digest(chat: Conversation, settled: Cursor | None) -> str:
    """Another one tells of a retry, an erasure, or a turn that has come late from the other side of a partition."""
    if settled is None:
        return ""
    return _ended_digest(chat, await _turns(chat, Cursor(settled.stamp, settled.task + "\0"), WATCHED_TURNS))


def _ended_digest(chat: Conversation, turns: list[ChatTurn]) -> str:
    if len(turns) == WATCHED_TURNS:
        failed = (chat.find_turn(one.task) for one in chat.call.queries.chat_failures(chat.id))
        turns += [turn for turn in failed if turn is not None and turn.stamp < turns[-1].stamp]
    return _digest(turns)


def message_digest(turn: ChatTurn) -> str:
    """Of the user's message of a turn, which changes only when its id becomes known."""
    return digest(turn.task, "" in dict(notes_in(turn.steps, Sent)), size=6)


async def _turns(chat: Conversation, cursor: Cursor | None, limit: int) -> list[ChatTurn]:
    return (await paced(chat.call.queries.chat_turns(chat.id, limit=limit, cursor=cursor, with_foreign=True))).rows


def _digest(turns: Iterable[ChatTurn]) -> str:
    return digest(*map(_outline, turns), size=6)


def _outline(turn: ChatTurn) -> object:
    """All that a reader may see change, apart from the text of a running turn."""
    state = "running" if turn.state == "queued" else turn.state
    notes = [len(notes_in(turn.steps, Sent)), len(notes_in(turn.steps, Reason))]
    ending = None if turn.done is None else [turn.done.stamp, sorted(passage_notes(turn.steps))]
    outline = [turn.task, state, turn.merged_into, [one.key for one in turn.pending], turn.decisions, notes, ending]
    if turn.effects and turn.fates:  # a receipt may come after the turn's end
        outline.append([fate.name for fate in turn.fates.values()])
    if turn.delayed_by in ("doubt", "operator"):  # its text is stored only after its delay has begun
        outline.append(sorted(map(len, passage_notes(turn.steps).values())))
    return [*outline, turn.outage, turn.failed_attempts] if turn.outage else outline


async def versions(chat: Conversation) -> AsyncGenerator[bytes]:
    """The chat's version, and then each new one. If the newest message is a reminder, `reminder` has its id."""
    sent = None
    is_stale = False
    wakeup = Wakeup()

    def changed() -> None:
        nonlocal is_stale
        is_stale = True
        wakeup.wake()

    with ExitStack() as watches, suppress(ActonceError, Refused):  # the reader connects again, and loses nothing
        watches.callback(wakeup.close)
        watches.callback(chat.call.commands.watch_turn(conversation_topic(chat.id), changed))
        watches.callback(chat.call.commands.watch_cut_off(chat.guard, wakeup.wake))
        keep_alive_at = wakeup.now()
        while True:
            is_stale = False
            latest = await _turns(chat, None, WATCHED_TURNS + 1)
            if (version := await _version_of(chat, latest)) != sent:
                sent = version
                event = {"version": version.encode()}
                if latest and latest[0].said is not None:
                    event["reminder"] = answer_id(latest[0].task, 0)
                yield data_line(event)
            while True:
                if wakeup.now() >= keep_alive_at:
                    yield KEEP_ALIVE
                    keep_alive_at = wakeup.now() + KEEP_ALIVE_S
                if is_stale:
                    break
                await wakeup.wait(keep_alive_at)
                if chat.call.queries.is_cut_off(chat.guard):
                    return
            await anyio.sleep(PAUSE_S)
