"""A chat over a protocol that has only text. A message is a turn, the reply to an approval, or a repeat of either."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import dataclass

from actonce.core.errors import KeyReused
from actonce.engine.status.chats import ChatTurn
from actonce.engine.status.steps import paced
from actonce.features.chats.events import PARAGRAPH
from actonce.features.chats.questions import Question, Reply
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.responses import Refused

RECENT_TURNS = 100
"""Searched for the first copy of a reply, or of a retry without a key."""
RESTART_NOTICE = "\n\n---\n*Disregard the text above. The answer starts again:*\n\n"
_VERDICTS = dict.fromkeys(("yes", "y", "approve"), True) | dict.fromkeys(("no", "n", "deny"), False)
_REFERENCE = re.compile(r"\(approval ([0-9a-f]{8})\)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Utterance:
    """A message, and what its request says about it."""

    text: str
    key: str
    """From `Conversation.task_key`."""
    retry_of: str | None
    """For a client's automatic retry without a key: how the key of its first attempt began."""
    last_answer: str | None

    @property
    def verdict(self) -> bool | None:
        """None unless it is a plain yes or no."""
        return _VERDICTS.get(self.text.strip().rstrip(".!").casefold())

    @property
    def reference(self) -> str | None:
        """The key of the question with which the client's history ends."""
        return next(reversed(_REFERENCE.findall(self.last_answer or "")), None)


async def receive(chat: Conversation, said: Utterance) -> TurnFollower | str:
    """Act on a message. Returns the turn that answers it, or the answer itself.

    Raises:
        Refused: 409 if it is unclear whether the message is a repeat, or its question is no longer open.
    """
    queries = chat.call.queries
    message = await chat.prepare(said.text)
    await chat.catch_up()
    recent: list[ChatTurn] = []
    if said.verdict is not None or said.retry_of is not None:
        page = await paced(queries.chat_turns(chat.id, limit=RECENT_TURNS))
        recent = [turn if turn.done is not None else chat.turn(turn.task) for turn in page.rows]
    # Nothing is awaited between reading the open turns and recording a reply, or its twin could become a turn.
    if chat.find_turn(f"{chat.chat.kind}/{said.key}") is None:
        if (repeated := _first_copy(said, recent)) is not None:
            return await _continue(chat, *repeated)
        current = queries.current_chat_turn(chat.id)
        if current is not None and current.approvals and (said.verdict is not None or not message.terms.interrupts):
            return await _reply(chat, said, current)
        if said.verdict is not None and said.reference is not None:
            raise Refused(409, f"approval {said.reference} is no longer open, so this reply has changed nothing")
    return await _continue(chat, (await chat.submit(message, said.key, follows=True)).task, None)


def _first_copy(said: Utterance, recent: Sequence[ChatTurn]) -> tuple[str, Reply | None] | None:
    """The turn that an earlier copy of this message has become, or has replied to."""
    for turn in recent:
        for key, reply in turn.replies.items():
            if key == said.key or (said.verdict is not None and reply.key == said.reference):
                if reply.approves is not said.verdict:
                    raise KeyReused(f"approval {reply.key} was answered differently before")
                return turn.task, reply
    if said.retry_of is None:
        return None
    for turn in (one for one in recent if one.done is None or one is recent[0]):
        copies = {turn.task.partition("/")[2]: None, **turn.replies}
        if keys := [key for key in copies if key.startswith(said.retry_of)]:
            if turn.done is not None and said.last_answer is None:
                raise Refused(409, f"this retry may be a copy of {turn.task} or a new message: give each a key")
            return turn.task, copies[keys[-1]]
    return None


async def _reply(chat: Conversation, said: Utterance, turn: ChatTurn) -> TurnFollower | str:
    """If the client sends its history, a reply counts only for the question with which that ends."""
    question = next((one for one in turn.approvals if said.last_answer is None or one.key == said.reference), None)
    if question is None or said.verdict is None:
        return _prompt(turn.approvals[0], "Your message was not passed on, because this question is open.")
    reply = Reply(key=question.key, number=question.number, signal=question.signal, approves=said.verdict)
    chat.call.commands.record_reply(turn.task, said.key, reply)
    return await _continue(chat, turn.task, reply)


async def _continue(chat: Conversation, task: str, reply: Reply | None) -> TurnFollower:
    if reply is not None:
        await chat.decide(task, signal=reply.signal, key=reply.key, approves=reply.approves)
    return TurnFollower(chat, task, after=reply.number if reply is not None else 0, can_retract=False)


def _prompt(question: Question, before: str) -> str:
    """`before`, and then the question."""
    asks = "" if before.rstrip().endswith(question.question) else question.question
    return PARAGRAPH.join(filter(None, (before, asks, f'Reply "yes" or "no". (approval {question.key})')))


async def answer_texts(answer: TurnFollower | str, *, is_streamed: bool) -> AsyncGenerator[str | None, None]:
    """The parts of the answer, up to the turn's end or its next question. None is a keep-alive.

    Raises:
        Refused: the turn has failed or was stopped.
    """
    if isinstance(answer, str):
        yield answer
        return
    async with aclosing(answer.events(until_question=True)) as events:
        async for event in events:
            match event:
                case None:
                    yield None
                case {"type": "delta", "text": text} if is_streamed:
                    yield text
                case {"type": "reset"} if is_streamed:
                    yield RESTART_NOTICE
                case {"type": "end", "state": "failed", "error": error}:
                    raise Refused(500, error)
                case {"type": "end", "state": "stopped"}:
                    raise Refused(409, "the turn was stopped")
                case {"type": "end"} if answer.turn.approvals:
                    yield _prompt(answer.turn.approvals[0], answer.shown)[len(answer.shown) if is_streamed else 0 :]
                case {"type": "end", "answer": text} if not is_streamed:
                    yield text or answer.shown
