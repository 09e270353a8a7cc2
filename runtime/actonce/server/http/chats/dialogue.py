"""What becomes of a stock client's message: a turn, the reply to an approval, or a repeat of either."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from itertools import takewhile

from actonce.core.errors import KeyReused, PayloadInvalid
from actonce.facade.status.chats import ChatTurn
from actonce.facade.status.steps import paced
from actonce.features.chats.events import PARAGRAPH
from actonce.features.waits.questions import Question, Reply
from actonce.server.http.chats.conversation import Conversation, Message
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.chats.messages import RESTART_NOTICE, ReasoningText, Utterance, prompt
from actonce.server.http.chats.rewrites import (
    NOT_RETRIED,
    answer_if_rewritten,
    replace_turns,
    replaced_turns,
    stop_turns,
)
from actonce.server.http.responses import Refused

HAD_HISTORY = "-h"
"""Ends the key of a turn whose request had a history and no key."""
REMINDERS_MAX = 10
_QUESTION_IS_OPEN = "Your message was not passed on, because this question is open."


async def receive(chat: Conversation, said: Utterance) -> TurnFollower | str:
    """Act on a message, which may be a typed reply. Returns the turn that answers it, or the answer itself.

    Raises:
        Refused: 409 if it is unclear whether the message is a repeat, or its question is no longer open.
    """
    message = await _prepare(chat, said)
    await chat.catch_up()
    verdict = said.message.verdict
    recent: list[ChatTurn] = []
    if verdict is not None or said.is_retry:
        recent = [turn if turn.done is not None else chat.turn(turn.task) for turn in await chat.recent_turns()]
    # Nothing is awaited between reading the open turns and recording a reply, or its copy could become a turn.
    if chat.find_turn(chat.task_of(said.key)) is None:
        if (repeated := _first_copy(said, recent)) is not None:
            return await _continue(chat, *repeated)
        current = chat.call.queries.current_chat_turn(chat.id)
        if verdict is not None and current is not None and current.approvals:
            needs_history = _sends_history(chat, said, recent)
            is_about_something_else = needs_history and said.reference is None
            if not (is_about_something_else and chat.chat.interrupt_approvals):
                return await _reply(chat, said, current, needs_history=needs_history)
        if verdict is not None and said.reference is not None:
            chat.call.refuse_if_cut_off(chat.guard)  # the others may have asked it
            raise Refused(409, f"approval {said.reference} is no longer open, so this reply has changed nothing")
    answer = await send(chat, said, message)
    return prompt(answer, _QUESTION_IS_OPEN) if isinstance(answer, Question) else answer


async def _prepare(chat: Conversation, said: Utterance) -> Message:
    return await chat.prepare(
        said.message.text,
        files=said.message.files,
        history=said.history,
        turns=said.turns,
        page=said.page,
        sender=said.sender,
    )


async def send(
    chat: Conversation, said: Utterance, message: Message, *, may_queue: bool = False
) -> TurnFollower | str | Question:
    """Make a message a turn, unless it has one. Returns its answer, or the open approval that keeps it out.

    With `may_queue`, the message waits behind such an approval.
    """
    task = chat.task_of(said.key)
    if chat.find_turn(task) is None:
        if (answer := await answer_if_rewritten(chat, said, message)) is not None:
            return answer
        current = chat.call.queries.current_chat_turn(chat.id)
        passes = may_queue or message.terms.interrupts or chat.chat.interrupt_approvals
        if current is not None and current.task != task and current.approvals and not passes:
            return current.approvals[0]
        if replaced := await replaced_turns(chat, said):
            # This waits for the other replicas, so a twin may come meanwhile.
            answer = await replace_turns(chat, said, replaced) or await answer_if_rewritten(chat, said, message)
            if answer is not None:
                return answer
        if not may_queue:
            await chat.release_approved_calls()
        if said.turns and (asking := chat.turn_to_interrupt()) not in ("", task):
            await stop_turns(chat, [asking])  # the history must say whether a click elsewhere has made it act
            message = await _prepare(chat, said)
    reminders = await _unseen_reminders(chat, said) if chat.chat.history == "client" else ""
    message = replace(message, terms=replace(message.terms, message_id=said.new_id))
    await chat.submit(message if may_queue else chat.ahead_of_approval(message), said.key, follows=True)
    return TurnFollower(chat, task, preface=reminders)


async def _unseen_reminders(chat: Conversation, said: Utterance) -> str:
    """What reminders have said since the previous message. These clients hear nothing between two requests."""
    if said.is_anonymous:
        return ""
    for limit in (1, REMINDERS_MAX):  # the latest turn settles nearly every request
        latest = (await paced(chat.call.queries.chat_turns(chat.id, limit=limit, with_foreign=True))).rows
        if not latest or latest[0].payload is not None:
            return ""
    texts = [await chat.answer(turn) for turn in takewhile(lambda turn: turn.payload is None, latest)]
    shown = [one.text for one in takewhile(lambda one: one.role != "user", reversed(said.history))]
    return "".join(text + PARAGRAPH for text in reversed(texts) if text and text not in shown)


def _first_copy(said: Utterance, recent: Sequence[ChatTurn]) -> tuple[str, Reply | None] | None:
    """The turn that an earlier copy of this message has become, or has replied to."""
    verdict = said.message.verdict
    for turn in recent:
        for key, reply in turn.replies.items():
            if reply.signal and (key == said.key or (verdict is not None and reply.key == said.reference)):
                if reply.approves is not verdict:
                    raise KeyReused(f"approval {reply.key} was answered differently before")
                return turn.task, reply
    if not said.is_retry or said.fingerprint is None:
        return None
    unheard = [one for one in recent if one.task == said.retries]
    for turn in unheard or (one for one in recent if one.done is None or one is recent[0]):
        copies = {turn.task.partition("/")[2]: None, **turn.replies}
        if keys := [key for key in copies if key.startswith(said.fingerprint)]:
            if turn.done is not None and said.last_answer is None and not unheard:
                raise Refused(409, f"this retry may be a copy of {turn.task} or a new message: give each a key")
            return turn.task, copies[keys[-1]]
    return None


def _sends_history(chat: Conversation, said: Utterance, recent: Sequence[ChatTurn]) -> bool:
    """False for a program that sends only its new messages."""
    if said.last_answer is not None or said.is_whole or chat.chat.history == "client":
        return True
    return said.by_user and any(turn.task.endswith(HAD_HISTORY) for turn in recent)


async def _reply(chat: Conversation, said: Utterance, turn: ChatTurn, *, needs_history: bool) -> TurnFollower | str:
    """With `needs_history`, a reply counts only for the question with which the history ends."""
    question = next((one for one in turn.approvals if not needs_history or one.key == said.reference), None)
    if question is None:
        return prompt(turn.approvals[0], _QUESTION_IS_OPEN)
    reply = Reply(key=question.key, number=question.number, signal=question.signal, approves=bool(said.message.verdict))
    chat.call.refuse_if_cut_off(chat.guard)
    chat.call.commands.record_reply(turn.task, said.key, reply)
    return await _continue(chat, turn.task, reply)


async def _continue(chat: Conversation, task: str, reply: Reply | None) -> TurnFollower:
    if reply is not None:
        await chat.decide(task, signal=reply.signal, key=reply.key, approves=reply.approves)
    return TurnFollower(chat, task, after=reply.number if reply is not None else 0)


def approval_id(turn: ChatTurn, question: Question) -> str:
    """Names a question in a protocol that has approvals of its own."""
    return f"{turn.task}#{question.key}"


def task_of_approval(name: str) -> str:
    """The turn in an `approval_id`."""
    return name.rpartition("#")[0]


async def resolve(chat: Conversation, decisions: Mapping[str, bool | None]) -> TurnFollower:
    """Answer questions of one turn, by `approval_id`. None denies a question, unless it has an answer already.

    A question that has ended otherwise gets no signal, which the next wait of its name would take.
    """
    turn = chat.turn(task_of_approval(next(iter(decisions))))
    questions = {approval_id(turn, one): one for one in (*turn.asked, *turn.pending) if one.signal}
    if unknown := decisions.keys() - questions.keys():
        raise PayloadInvalid(f"the approval {min(unknown)[:300]!r} is unknown")
    for name, approves in decisions.items():
        question = questions[name]
        turn = chat.turn(turn.task)
        if question in turn.approvals or (approves is not None and question.key in turn.signal_keys):
            await chat.decide(turn.task, signal=question.signal, key=question.key, approves=bool(approves))
    return TurnFollower(chat, turn.task, after=min(questions[name].number for name in decisions))


async def answer_texts(
    chat: Conversation, said: Utterance, answer: TurnFollower | str, *, is_streamed: bool
) -> AsyncGenerator[str | None]:
    """The parts of the answer, up to the turn's end or its next question. None is a keep-alive.

    Raises:
        Refused: the turn has failed or was stopped.
    """
    if isinstance(answer, str):
        yield answer
        return
    if not is_streamed:
        yield answer.preface
    async with aclosing(answer.events(until_question=True, can_retract=False)) as events:
        async for event in events:
            match event:
                case None:
                    yield None
                case {"type": "delta", "text": text} if is_streamed:
                    yield text
                case {"type": "reasoning", "text": text} if is_streamed:
                    yield ReasoningText(text)
                case {"type": "reset"} if is_streamed:
                    yield RESTART_NOTICE
                case {"type": "end", "state": "failed", "error": error}:
                    raise _failure(chat, said, answer, error)
                case {"type": "end", "state": "stopped"}:
                    raise Refused(NOT_RETRIED, "the turn was stopped")
                case {"type": "end"} if answer.turn.approvals:
                    yield prompt(answer.turn.approvals[0], answer.shown)[len(answer.shown) if is_streamed else 0 :]
                case {"type": "end", "answer": text} if not is_streamed:
                    yield text or answer.shown


def _failure(chat: Conversation, said: Utterance, answer: TurnFollower, error: str) -> Refused:
    """Many clients retry a 500, whatever its headers say. So it is only for a request that may safely come again."""
    turn = chat.find_turn(answer.turn.task)
    if turn is None or turn.done is None or chat.call.queries.chat_activity(turn.task).has_acted:
        return Refused(NOT_RETRIED, f"{error}; the turn may have acted, so do not just send the message again")
    if answer.after and said.fingerprint is not None and said.last_answer is None:
        return Refused(NOT_RETRIED, f"{error}; its question is closed, so this reply would now be a new message")
    return Refused(500, error)
