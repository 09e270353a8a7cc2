"""What a request of the AI SDK's chat does: it sends a message, or answers approvals."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import NamedTuple

from actonce.core.errors import KeyReused, WrongState
from actonce.facade.status.chats import ChatTurn
from actonce.features.chats.calls import held_signals
from actonce.features.waits.questions import Reason, bounded, notes_in
from actonce.server.http.chats.ai_sdk_files import with_sent_files
from actonce.server.http.chats.ai_sdk_ids import (
    ID_CHARS_MAX,
    keep_id,
    newest_message,
    sent_as,
    tasks_from,
    turn_with_id,
)
from actonce.server.http.chats.ai_sdk_requests import UiApproval, UiRequest, read_page_data
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.dialogue import receive, resolve
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.chats.messages import Said, Utterance
from actonce.server.http.chats.rewrites import answer_of_twins, refuse_if_acted
from actonce.server.http.responses import Refused

WAS_DELETED = "this chat was deleted, so the message was not stored: start a new chat"
IS_OUTDATED = "this chat has newer messages, which would have been removed, so nothing was changed: read them first"


class PageEnd(NamedTuple):
    """How far a page had the chat before an edit or a regeneration. The stock client says neither."""

    task: str | None
    """The turn of its last answer."""
    message: str | None
    """The id of the user's last message after that answer."""


async def send_last_message(
    chat: Conversation, body: UiRequest, *, seen: str | None, page_end: PageEnd
) -> TurnFollower | str:
    """Returns the turn that answers it, or a notice. The turn `seen` is regenerated only once."""
    *history, message = await chat.call.work_on_body(body.said)
    message_id = body.messages[-1].id
    is_edit = body.message_id == message_id
    regenerates = body.trigger == "regenerate-message"
    turns, key = await _turns_of(chat, message_id, message)
    if is_edit and turns and (shown := await turn_with_id(chat, message_id)) is not None:
        regenerates |= shown.stamp > turns[-1].stamp  # an edit back to earlier words is no repeat of their request
    answer: TurnFollower | str | None
    if turns and (not regenerates or any(turn.task == seen for turn in turns[:-1])):
        if turns[-1].done is None:
            await chat.confirm_turns()  # the first copy may have got 503, and the stream's start says "accepted"
        answer = TurnFollower(chat, turns[-1].task)
        key = turns[-1].task.partition("/")[2]
    else:
        await _refuse_if_deleted(chat, body, turns)
        if is_edit or regenerates:
            await _refuse_if_outdated(chat, body, turns, key, page_end)
        await _take_unsent_answers(chat, body)
        replaces = await _replaced_turns(chat, message_id, turns, key) if is_edit or regenerates else []
        answer = await answer_of_twins(chat, turns[-1:])
        if answer is None:
            said = Utterance(
                message=message, history=history, key=key, has_id=True, is_whole=is_edit, replaces=replaces
            )
            if not (is_edit or regenerates) and len(message_id) <= ID_CHARS_MAX:
                said = replace(said, new_id=message_id)
            answer = await receive(chat, await _completed(chat, body, said))
    if isinstance(answer, TurnFollower):
        rewrites = is_edit or regenerates or len(turns) > 1
        await keep_id(chat, answer.turn, key=key, message_id=message_id, text=message.text, rewrites=rewrites)
    return answer


async def _take_unsent_answers(chat: Conversation, body: UiRequest) -> None:
    """Pass on the clicks that a page has kept back, as it does while another card of the same answer is open."""
    if chat.chat.interrupt_approvals and (turn := chat.call.queries.current_chat_turn(chat.id)) is not None:
        keys = {question.key for question in turn.approvals if question.signal in held_signals(turn.steps)}
        clicks = (one for message in body.messages for one in message.approvals("approval-responded"))
        if unsent := [one for one in clicks if one.task == turn.task and one.question_key in keys]:
            await answer_approvals(chat, unsent)


async def _refuse_if_deleted(chat: Conversation, body: UiRequest, turns: Sequence[ChatTurn]) -> None:
    """A page that has not heard of a deletion still sends the chat's history, which a new turn would store again.

    Raises:
        Refused: 410 if the first answer of that history is erased, or the turn that it regenerates.
    """
    if chat.chat.manage:
        answers = await chat.call.work_on_body(body.turns)
        for task in (*islice(answers.values(), 1), *(turn.task for turn in turns[-1:])):
            if chat.find_turn(task) is not None and chat.call.queries.is_task_erased(task):
                raise Refused(410, WAS_DELETED)


async def _refuse_if_outdated(
    chat: Conversation, body: UiRequest, turns: Sequence[ChatTurn], key: str, page_end: PageEnd
) -> None:
    """An edit or a regeneration removes all later messages, so the user must have seen the newest of them.

    Raises:
        Refused: 412 if the page lacks that message. With `history="agent"`, nothing is ever removed.
    """
    if chat.chat.history != "client":
        return
    newest = await newest_message(chat)
    if newest is None or newest.task == chat.task_of(key):  # a copy of this request has come first
        return
    if page_end.task or page_end.message:
        is_seen = page_end.task in (newest.task, newest.merged_into or newest.task)
        is_seen |= sent_as(newest).id == page_end.message
    else:
        # Without a message's id, `regenerate()` means the last answer. With one, nothing tells what the page has.
        means_last_answer = body.message_id is None and bool(turns)
        is_seen = not means_last_answer or newest.task == turns[-1].task
    if not is_seen:
        raise Refused(412, IS_OUTDATED)


async def _replaced_turns(chat: Conversation, message_id: str, turns: Sequence[ChatTurn], key: str) -> list[str]:
    """Find `Utterance.replaces`. A copy of this request may have become the turn with `key` meanwhile.

    Raises:
        WrongState: one of them has acted.
    """
    tasks = await tasks_from(chat, message_id, next(iter(turns), None))
    if chat.task_of(key) in tasks:
        return []
    await refuse_if_acted(chat, tasks)
    return tasks


async def _completed(chat: Conversation, body: UiRequest, said: Utterance) -> Utterance:
    """Add what only a new turn needs."""
    call = chat.call
    *history, _ = await with_sent_files(chat, [one.id for one in body.messages], [*said.history, said.message])
    turns = await call.work_on_body(body.turns) if chat.chat.pass_turn_ids else {}
    page = await call.work_on_body(partial(read_page_data, call.request.body)) if chat.chat.pass_page_data else None
    return replace(said, history=history, turns=turns, page=page)


async def _turns_of(chat: Conversation, message_id: str, message: Said) -> tuple[list[ChatTurn], str]:
    """As `Conversation.turns_of_message`. A message that has come by another protocol has the id of its turn."""
    turns, key = await chat.turns_of_message(message_id, message)
    named = None if turns else chat.find_turn(message_id)
    if named is not None and (await chat.text_of(named) or "") == message.text:
        return [named], key
    return turns, key


async def answer_approvals(chat: Conversation, answers: Sequence[UiApproval]) -> TurnFollower:
    """The first answer to a question stands. Whoever comes later, as from another tab, sees how the turn went on."""
    chat.call.refuse_if_cut_off(chat.guard)
    try:
        return await _resolve(chat, answers)
    except KeyReused, WrongState:  # another answer, or the turn's end, has come in between
        return await _resolve(chat, answers)


async def _resolve(chat: Conversation, answers: Sequence[UiApproval]) -> TurnFollower:
    turn = chat.turn(answers[0].task)
    unexplained = {question.key for question in turn.approvals} - dict(notes_in(turn.steps, Reason)).keys()
    for answer in answers:
        if answer.reason and answer.task == turn.task and answer.question_key in unexplained:
            # Ahead of the signal, so that the handler has it when its wait returns.
            chat.call.commands.record_sent(turn.task, answer.question_key, Reason(text=bounded(answer.reason)))
    return await resolve(chat, {f"{one.task}#{one.question_key}": _decision(turn, one) for one in answers})


def _decision(turn: ChatTurn, answer: UiApproval) -> bool | None:
    key = answer.question_key
    return turn.decisions.get(key) if key in turn.signal_keys else answer.approved is True
