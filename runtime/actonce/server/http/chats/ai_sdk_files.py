"""Puts back the files that a page of the AI SDK has left out of its history, because it has sent them before."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from actonce.facade.status.chats import ChatTurn
from actonce.server.http.chats.ai_sdk_ids import sent_as, shown_turns
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.files import SENT, base64_chars, data_chars
from actonce.server.http.chats.messages import Said


async def with_sent_files(chat: Conversation, ids: Sequence[str], messages: Sequence[Said]) -> list[Said]:
    """Only as many as the turn can get. One that stays `SENT`, because it is too old or unknown, becomes a note.

    Raises:
        Refused: too many files are in memory.
    """
    whole = list(messages)
    if chat.chat.history != "client":
        return whole
    room = limit = base64_chars(chat.call.queries.settings().chat_files_bytes_max)
    passed: dict[str, ChatTurn] = {}
    async with aclosing(shown_turns(chat)) as turns:
        for number in reversed([number for number, said in enumerate(messages) if said.files]):
            said = messages[number]
            if number < len(messages) - 1 and any(file.url == SENT for file in said.files):
                turn = await _take_turn(ids[number], passed, turns)
                said = whole[number] = await _with_files_of(chat, turn, said) if turn is not None else said
            room -= sum(chars for file in said.files if (chars := data_chars([file])) <= limit)
            if room <= 0:
                break
    return whole


async def _take_turn(message_id: str, passed: dict[str, ChatTurn], turns: AsyncGenerator[ChatTurn]) -> ChatTurn | None:
    while message_id not in passed and (turn := await anext(turns, None)) is not None:
        passed.setdefault(sent_as(turn).id, turn)
    return passed.pop(message_id, None)


async def _with_files_of(chat: Conversation, turn: ChatTurn, said: Said) -> Said:
    stored = await chat.files_of(turn)
    if len(stored) != len(said.files):
        return said
    files = (kept if file.url == SENT else file for file, kept in zip(said.files, stored, strict=True))
    return said._replace(files=tuple(files))
