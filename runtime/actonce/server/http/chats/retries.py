"""Keeps a client's automatic retry of a request without a key from becoming a second turn.

A request that ends without an answer leaves a note on its turn. The next equal request is then its retry.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import TypeVar

import anyio

from actonce.facade.status.chats import ChatTurn
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.messages import ACTED_NOTICE, BUSY_NOTICE, Utterance
from actonce.server.http.chats.rewrites import TWIN_WAIT_S, may_act_unasked, refusal_of_retry, until_asked_or_done
from actonce.server.http.responses import Refused

_Response = TypeVar("_Response")


class Attempt:
    """One request. Use it on the engine thread."""

    def __init__(self, chat: Conversation, said: Utterance, fingerprint: str) -> None:
        self._chat = chat
        self._queries = chat.call.queries
        self._said = said
        self._fingerprint = fingerprint
        self._first = next(iter(self._queries.unheard_chat_turns(fingerprint)), None)
        """The turn of an earlier attempt."""
        self._asker = self._queries.current_chat_turn(chat.id) if said.message.verdict is not None else None
        self._has_left = False
        self._noted: str | None = None

    def leave(self) -> None:
        """The client has closed its connection."""
        self._has_left = True
        self._note_unheard()

    async def answer(self, respond: Callable[[Utterance], Awaitable[_Response]]) -> _Response:
        """
        Raises:
            Refused: the earlier attempt, which may be another person's, has acted or still runs.
        """
        is_final = False
        try:
            said = self._said
            if self._first is not None:
                said = replace(said, is_retry=True, retries=self._first.task)
                if said.is_anonymous:
                    await self._wait_for_stranger(self._first)
            response = await respond(said)
            is_final = True
            return response
        except Refused as error:
            is_final = error.status != 503
            raise
        finally:
            if self._has_left or not is_final:
                self._note_unheard()
            elif self._first is not None:
                self._note(self._first.task, is_unheard=False)

    async def _wait_for_stranger(self, turn: ChatTurn) -> None:
        self._chat.call.allowance.open_stream()
        with anyio.move_on_after(TWIN_WAIT_S):
            await until_asked_or_done(self._chat, turn)
        if self._queries.chat_activity(turn.task).has_acted_unasked:
            raise refusal_of_retry(ACTED_NOTICE)
        has_successor = self._has_left and may_act_unasked(turn)  # which has waited too, and runs in its place
        if has_successor or may_act_unasked(self._queries.chat_turn(turn.task)):
            raise refusal_of_retry(BUSY_NOTICE)

    def _note_unheard(self) -> None:
        """Once for each turn, since a later attempt may have had the answer meanwhile."""
        turn = self._own_turn() or self._first
        if turn is not None and turn.task != self._noted:
            self._noted = turn.task
            self._note(turn.task, is_unheard=True)
            if self._first is not None and self._first.task != turn.task:
                self._note(self._first.task, is_unheard=False)

    def _own_turn(self) -> ChatTurn | None:
        """The turn that the message has become, or has replied to."""
        chat, key = self._chat, self._said.key
        asker = self._asker and chat.find_turn(self._asker.task)
        return asker if asker is not None and key in asker.replies else chat.find_turn(chat.task_of(key))

    def _note(self, task: str, *, is_unheard: bool) -> None:
        self._chat.call.commands.note_unheard(task, self._fingerprint, is_unheard=is_unheard)
