"""Recognizes "regenerate" and "edit", which clients express by sending a history that lacks the latest turns.

A *twin* of a message is an earlier turn with the same words after the same history.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from itertools import pairwise, takewhile

import anyio
import anyio.lowlevel

from actonce.core.errors import WrongState
from actonce.facade.status.chats import ChatTurn
from actonce.facade.status.selection import Selection
from actonce.facade.status.steps import paced
from actonce.features.chats.events import PARAGRAPH
from actonce.features.chats.successors import CHAT_KEY
from actonce.server.http.chats.conversation import RECENT_TURNS, Conversation, Message, TurnRow
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.chats.messages import ACTED_NOTICE, BUSY_NOTICE, Said, Utterance, as_typed, fingerprint_of
from actonce.server.http.responses import Refused
from actonce_crdt import same_value

TWINS_MAX = 20
TWIN_WAIT_S = 50.0
"""Below the minute after which proxies commonly give up."""
CANNOT_FORGET = (
    "this request leaves out or changes earlier messages, which the agent keeps and cannot forget: "
    "send only the new message, without the history, or start a new chat"
)
CANNOT_EDIT = "the agent keeps this chat's messages and cannot forget one, so it cannot be edited: send a new message"
"""For the user of a page, whose request says that it is an edit."""
CANNOT_UNDO = (
    "this message or a later one has already led to an action, so it cannot be edited or answered again: "
    "send a new message"
)
NOT_RETRIED = 400
"""The status of an error that must not be retried. Vercel's SDK retries 409, and LangChain.js 422."""
_NOT_SHOWN = "To get the answer after a retry, send an Idempotency-Key or name the conversation."
_UNSUCCESSFUL = ("failed", "stopped")


async def answer_if_rewritten(chat: Conversation, said: Utterance, message: Message) -> TurnFollower | str | None:
    """The answer that takes the place of a new turn, if the message has a twin that must not run again.

    Raises:
        WrongState: it replaces a turn that the agent remembers, or that has acted.
        Refused: it is a retry, and its twin may be another person's.
    """
    if chat.chat.history == "agent":
        return await answer_of_twins(chat, await _compare_with_transcript(chat, said))
    if said.fingerprint is not None:
        if said.is_anonymous:
            notice = await _notice_of_strangers(chat, said.fingerprint, is_retry=said.is_retry)
            if notice is not None and said.is_retry:
                raise refusal_of_retry(notice)
            return notice
        twins = await _turns_by_fingerprint(chat, said.fingerprint)
    else:
        recent = [] if said.has_id else await chat.recent_turns()
        stored = message.payload if message.cut is None else message.cut.ref.encode()  # which has its digest
        twins = [turn for turn in recent if turn.payload is not None and same_value(turn.payload, stored)]
    answer = await answer_of_twins(chat, twins)
    if answer is None and said.replaces:
        await stop_turns(chat, said.replaces)
        await refuse_if_acted(chat, said.replaces)
    if answer is None and not (said.replaces and chat.chat.pass_turn_ids):
        await _stop_withdrawn_turn(chat, said)
    return answer


async def answer_of_twins(chat: Conversation, twins: Sequence[ChatTurn]) -> TurnFollower | str | None:
    """None if the message may run again, because its twins have ended and left nothing behind."""
    for twin in twins:
        turn = chat.turn(twin.merged_into or twin.task)
        if turn.done is None:
            return TurnFollower(chat, twin.task)
        if chat.call.queries.chat_activity(turn.task).has_acted:
            if turn.state != "done":
                return ACTED_NOTICE
            return TurnFollower(chat, twin.task, preface=ACTED_NOTICE + PARAGRAPH)
        if turn.state == "done" and (chat.chat.history == "agent" or twin.merged_into or await _may_remember(chat)):
            return TurnFollower(chat, twin.task)
    return None


async def _may_remember(chat: Conversation) -> bool:
    """A handler that keeps its memory by turn id does not read that of a replaced turn."""
    return not chat.chat.pass_turn_ids and await chat.has_memory()


async def refuse_if_acted(chat: Conversation, replaced: Sequence[str]) -> None:
    """Keep each turn that has acted in its chat. A model that no longer saw it could act again.

    This holds only with `pass_turn_ids`.

    Raises:
        WrongState: one of these turns has acted.
    """
    for task in replaced if chat.chat.pass_turn_ids else ():
        if chat.call.queries.chat_activity(task).has_acted:
            raise WrongState(CANNOT_UNDO)
        await anyio.lowlevel.checkpoint()


def refusal_of_retry(notice: str) -> Refused:
    """A program would take a notice for the answer to its call."""
    return Refused(NOT_RETRIED, f"{notice.strip('*').partition('. ')[0]}. {_NOT_SHOWN}")


# Turns that have not succeeded


async def replaced_turns(chat: Conversation, said: Utterance) -> list[ChatTurn]:
    """Find the unsuccessful turns that the client has removed from its chat, or whose message this one repeats.

    Once another message has been answered, equal words such as "yes" may mean something else, and repeat nothing.
    """
    failed = [turn for turn in chat.call.queries.failed_chat_turns(chat.id) if turn.task != chat.task_of(said.key)]
    if said.replaces is None:
        removed = await _removed_from_history(chat, said, failed)
    else:
        removed = [turn for task in said.replaces if (turn := chat.turn(task)).state != "done"]
    if not failed:
        return removed
    recent = {one.task for one in chat.call.queries.chat_failures(chat.id) if one.is_recent}
    repeated = [turn for turn in failed if turn.task in recent and await _is_repeated(chat, turn, said.message)]
    return [*removed, *repeated]


async def replace_turns(chat: Conversation, said: Utterance, turns: Sequence[ChatTurn]) -> str | None:
    """Withdraw the `replaced_turns`. Returns a notice if an operator's retry of the same message has acted."""

    def has_acted(turn: ChatTurn) -> bool:
        return chat.call.queries.chat_activity(turn.task).has_acted

    # A user who was told that a turn has failed after an action may ask for it again.
    unreported = [turn for turn in turns if turn.done is None or not has_acted(turn)]
    repeated = [turn for turn in unreported if await _is_repeated(chat, turn, said.message)]
    if not any(map(has_acted, repeated)):
        await _withdraw(chat, turns)
    return ACTED_NOTICE if any(map(has_acted, repeated)) else None


async def _is_repeated(chat: Conversation, turn: ChatTurn, message: Said) -> bool:
    if turn.payload is None or as_typed((await chat.row(turn))["text"] or "") != as_typed(message.text):
        return False
    return tuple(await chat.files_of(turn)) == message.files


async def _removed_from_history(chat: Conversation, said: Utterance, failed: Sequence[ChatTurn]) -> list[ChatTurn]:
    """List the failed turns that come after the end of the client's history."""
    sent = _texts_of_turns(said.history)
    if not failed or (said.by_user and not sent):  # it may begin another chat of that person
        return []
    if not sent and not said.is_whole and chat.chat.history == "agent":
        return [turn for turn in failed if said.id_note in turn.replies.values()]
    if sent and [row["text"] for row in await _latest_messages(chat, 1)] == sent[-1:] != [as_typed(said.message.text)]:
        return []  # the latest turn settles nearly every request
    rows = await _latest_messages(chat, RECENT_TURNS)
    removed = {row["task"] for row in rows[_end_of_history(said, sent, rows) :] if _was_in_this_chat(chat, said, row)}
    return [turn for turn in failed if turn.task in removed]


async def _withdraw(chat: Conversation, turns: Sequence[ChatTurn]) -> None:
    """Mark turns as replaced, and return when none of them can act, though another replica may have just retried it."""
    call = chat.call
    tasks = list(dict.fromkeys(turn.task for turn in turns))
    if not tasks:
        return
    call.refuse_if_cut_off(chat.guard)
    await call.command(partial(call.commands.replace_turns, tasks))
    with call.until_cut_off(chat.guard):
        await call.command(call.commands.when_all_known, cancellable=True)
    await call.command(partial(call.commands.replace_turns, tasks))  # a retry that has failed again outranks the drop
    await stop_turns(chat, tasks)


# The client keeps the history


async def _turns_by_fingerprint(chat: Conversation, fingerprint: str) -> list[ChatTurn]:
    """The latest, in any conversation."""
    queries = chat.call.queries
    page = await paced(queries.tasks(Selection(limit=TWINS_MAX, kind=chat.chat.kind, search=f"{fingerprint}-")))
    return [turn for row in page.rows if (turn := queries.chat_turn(row["task"])) is not None]


async def _notice_of_strangers(chat: Conversation, fingerprint: str, *, is_retry: bool) -> str | None:
    """These twins may be other people's, so nothing of them is shown. What they did after a question is asked again."""
    chat.call.allowance.open_stream()
    replaced: set[str] = set()
    with anyio.move_on_after(TWIN_WAIT_S):
        while True:
            twins = await _turns_by_fingerprint(chat, fingerprint)
            for twin in twins:
                await until_asked_or_done(chat, twin)
                if chat.call.queries.chat_activity(twin.task).has_acted_unasked:
                    return ACTED_NOTICE
            twins = [turn for twin in twins if (turn := chat.call.queries.chat_turn(twin.task)) is not None]
            if failed := [twin for twin in twins if twin.state == "failed" and twin.task not in replaced]:
                replaced.update(twin.task for twin in failed)
                await _withdraw(chat, failed)
                continue
            if not is_retry or not any(map(may_act_unasked, twins)):
                return None
            await anyio.sleep(1)  # its first attempt has waited for the same twins, and goes first
    return BUSY_NOTICE


def may_act_unasked(turn: ChatTurn | None) -> bool:
    return turn is not None and turn.done is None and not turn.asked


async def until_asked_or_done(chat: Conversation, turn: ChatTurn) -> None:
    while may_act_unasked(turn) and may_act_unasked(chat.call.queries.chat_turn(turn.task)):
        changed = anyio.Event()
        with ExitStack() as watch, chat.call.until_cut_off(chat.guard):
            watch.callback(chat.call.commands.watch_turn(turn.task, changed.set))
            await changed.wait()


async def stop_turns(chat: Conversation, tasks: Sequence[str]) -> None:
    """Cancel the unfinished ones, and wait for their outcomes: until then they may act on another replica."""
    unfinished = [task for task in tasks if (turn := chat.call.queries.chat_turn(task)) and turn.done is None]
    if unfinished:
        async with chat.confirming():
            for task in unfinished:  # the latest first, or it would start
                await chat.cancel(task)
            for task in unfinished:
                await chat.call.command(partial(chat.call.commands.result, task), cancellable=True)


async def _stop_withdrawn_turn(chat: Conversation, said: Utterance) -> None:
    """The user no longer sees its message, so it must neither act nor hold up the chat with a question."""
    current = chat.call.queries.current_chat_turn(chat.id)
    if current is None or current.payload is None or current.task == chat.task_of(said.key):
        return
    if any(question.key == said.reference for question in current.pending):
        return
    if as_typed(await chat.text_of(current) or "") not in (one.text for one in said.history if one.role == "user"):
        async with chat.confirming():
            await chat.cancel(current.task)


# The agent keeps the history


async def _compare_with_transcript(chat: Conversation, said: Utterance) -> list[ChatTurn]:
    """The twins. A history that cannot be placed in the transcript is a program's own affair, and is ignored."""
    sent = _texts_of_turns(said.history)
    if not sent and not said.is_whole:
        return []
    text = as_typed(said.message.text)
    for limit in (1, RECENT_TURNS):  # the latest turn settles nearly every request
        rows = await _latest_messages(chat, limit)
        if rows and sent and rows[-1]["text"] == sent[-1] != text:
            return []
    twins = []
    for row in rows[_end_of_history(said, sent, rows) :]:
        is_same = row["text"] == text and tuple(await chat.files_of(chat.turn(row["task"]))) == said.message.files
        if is_same:
            twins.append(chat.turn(row["task"]))
        if row["state"] not in _UNSUCCESSFUL:
            if not is_same and not row["approvals"] and _was_in_this_chat(chat, said, row):
                raise WrongState(CANNOT_EDIT if said.has_id and said.is_whole else CANNOT_FORGET)
            break
    return twins[::-1]


async def _latest_messages(chat: Conversation, limit: int) -> list[TurnRow]:
    """The end of the transcript without reminders, and with the texts as the user has typed them."""
    rows = [row for row in (await chat.transcript(limit=limit))["turns"] if row["text"] is not None]
    for row in rows:
        row["text"] = as_typed(row["text"] or "")
    return rows


def _texts_of_turns(history: Sequence[Said]) -> list[str]:
    """The user's messages, without the replies to approvals."""
    return [
        as_typed(one.text)
        for before, one in pairwise([Said("", ""), *history])
        if one.role == "user" and (one.verdict is None or before.reference is None)
    ]


def _end_of_history(said: Utterance, sent: list[str], rows: list[TurnRow]) -> int:
    """How many rows the client's history covers. The longest match wins, then a whole one, then the latest."""
    if not sent:
        return 0
    shown = said.last_answer.text if said.last_answer is not None else ""
    matches = []
    for end, row in enumerate(rows, 1):
        if row["text"] == sent[-1] and (row["answer"] or "").strip() in shown:
            earlier = [one["text"] for one in rows[: end - 1] if one["state"] not in _UNSUCCESSFUL]
            pairs = zip(reversed(earlier), reversed(sent[:-1]), strict=False)
            length = len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))
            matches.append((length, earlier == sent[:-1], end))
    return max(matches)[2] if matches else len(rows)


def _was_in_this_chat(chat: Conversation, said: Utterance, row: TurnRow) -> bool:
    """False for a turn that the app has submitted itself, or that the person sent from another chat."""
    key = CHAT_KEY.fullmatch(row["task"].partition("/")[2])
    if key is None or not said.by_user:
        return key is not None
    return key["fingerprint"] == fingerprint_of(chat.id, [*said.history, Said("user", row["text"] or "")])
