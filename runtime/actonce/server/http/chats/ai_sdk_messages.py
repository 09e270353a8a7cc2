"""A chat as the `UIMessage`s of Vercel's AI SDK, with the ids that its page and its streams gave them.

Each message of the user is followed by the part of a turn that answers it. That is the turn of an earlier message, if
this one is a typed reply to an approval, or the turn has taken it.
"""

from contextlib import aclosing
from typing import Any, NotRequired, TypedDict

from actonce.facade.status.chats import ChatTurn
from actonce.facade.status.selection import Cursor
from actonce.features.chats.usage import Usage, usage_between
from actonce.features.waits.questions import Sent, notes_in
from actonce.server.http.chats.ai_sdk_ids import answer_id, place, place_before, reminders_kept_by, sent_as, shown_turns
from actonce.server.http.chats.ai_sdk_parts import Part, answer_parts, last_answered
from actonce.server.http.chats.changes import Version, message_digest, read_version, settled_digest
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.responses import Refused
from actonce.server.large_values import REPORT_BYTES_MAX


class StoredMessage(TypedDict):
    """A `UIMessage`. An answer's `metadata` has `usage`, and may have `error`, `stopped`, `delayed` or `reminder`."""

    id: str
    role: str
    parts: list[dict[str, Any]]
    metadata: NotRequired[dict[str, Any]]


class Messages(TypedDict):
    """Oldest first. With `after`, they replace what follows that message. `running` says to resume the stream."""

    messages: list[StoredMessage]
    earlier: str | None
    after: str | None
    version: str
    running: bool


def usage_metadata(used: Usage) -> dict[str, Any]:
    return {"usage": {"inputTokens": used.input_tokens, "outputTokens": used.output_tokens, "totalTokens": sum(used)}}


def size_of(messages: list[StoredMessage]) -> int:
    parts = (part for message in messages for part in message["parts"])
    return sum(len(value if isinstance(value, str) else str(value)) for part in parts for value in part.values())


async def latest_turn(chat: Conversation) -> ChatTurn | None:
    """That of the user's last message, or else the turn that asks for an approval."""
    current = chat.call.queries.current_chat_turn(chat.id)
    turn = next((one for one in await chat.recent_turns(1) if one.payload is not None), None)
    turn = turn or next((one for one in await chat.recent_turns() if one.payload is not None), None)
    if current is not None and current.approvals and (turn is None or turn.merged_into != current.task):
        return current
    return turn


async def read_messages(chat: Conversation, *, limit: int, cursor: Cursor | None, since: Version | None) -> Messages:
    """A page of `limit` turns, which ends early if it is large, or where the chat was the same at `since`."""
    version = await read_version(chat)  # first, so that the page hears of whatever changes meanwhile
    latest = await latest_turn(chat)
    is_running = latest is not None and _is_running(chat, _answering(chat, latest))
    page = Messages(messages=[], earlier=None, after=None, version=version.encode(), running=is_running)
    if since is not None and since.of_settled != await settled_digest(chat, since.settled):
        since = None
    ends: dict[str, int] = {}
    """The turns that have answered a later message, and the number of the question from which on."""
    if cursor is not None and (above := chat.find_turn(cursor.task)) is not None:
        cursor = place_before(chat, above)
        ends = {above.merged_into: above.follows} if above.merged_into else {}
    size = count = 0
    last: ChatTurn | None = None
    async with aclosing(shown_turns(chat, cursor)) as turns:
        async for turn in turns:
            is_known = since is not None and since.settled is not None and place(turn) <= since.settled
            is_full = count >= limit or size > REPORT_BYTES_MAX
            if is_full and not is_known and last is not None and ends.keys() <= {last.merged_into}:
                page["earlier"] = place(last).encode()
                return page
            messages = await _messages_of(chat, turn, ends)
            if is_known and messages:
                page["after"] = messages[-1]["id"]
                break
            for reminder in await reminders_kept_by(chat, turn):
                messages[:0] = await _messages_of(chat, reminder, ends)
            page["messages"][:0] = messages
            size += size_of(messages)
            count += 1
            last = turn
    if since is not None and last is not None and last.payload is not None and message_digest(last) == since.of_next:
        page["after"] = page["messages"].pop(0)["id"]  # which may hold photos
    return page


async def last_answer(chat: Conversation, turn: ChatTurn) -> tuple[StoredMessage, TurnFollower | None]:
    """The message with which the answer to a turn ends. If that is still being written, a reader of the rest."""
    host = _answering(chat, turn)
    name, start = answer_id(turn.task, 0), turn.follows
    if (typed := max((reply.number for reply in host.replies.values()), default=0)) > start:
        name, start = answer_id(host.task, typed), typed
    message = await stored_answer(chat, host, name, start, None)
    if host.state not in ("queued", "running"):
        return message, None
    return message, TurnFollower(chat, host.task, after=max(start, last_answered(host)))


def _answering(chat: Conversation, turn: ChatTurn) -> ChatTurn:
    return (chat.find_turn(turn.merged_into) if turn.merged_into else None) or turn


def _is_running(chat: Conversation, turn: ChatTurn) -> bool:
    return turn.state in ("queued", "running") and chat.outage(turn) != "waiting"


async def _messages_of(chat: Conversation, turn: ChatTurn, ends: dict[str, int]) -> list[StoredMessage]:
    """Call it for the newest turn first. It keeps `ends` up to date."""
    messages = [] if turn.payload is None else [await _user_message(chat, turn)]
    host = _answering(chat, turn)
    if place(host) > place(turn):  # a later message has overtaken this one, and the answer follows that
        return messages
    start = turn.follows if host is not turn else 0
    end = ends.pop(host.task, None)
    if host is not turn:
        ends[host.task] = start
    if end == start:
        return messages
    name = answer_id(turn.task, 0)
    sent = dict(notes_in(host.steps, Sent))
    for key, reply in sorted(host.replies.items(), key=lambda item: item[1].number):
        if start < reply.number and (end is None or reply.number <= end):
            typed = sent.get(key) or Sent(id=f"{host.task}#{key}", text="yes" if reply.approves else "no")
            messages.append(await stored_answer(chat, host, name, start, reply.number))
            messages.append(StoredMessage(id=typed.id, role="user", parts=[{"type": "text", "text": typed.text}]))
            name, start = answer_id(host.task, reply.number), reply.number
    is_delayed = end is None and bool(chat.outage(host))
    answer = await stored_answer(chat, host, name, start, end, is_delayed=is_delayed)
    is_unwritten = len(answer["parts"]) == 1 and host.state in ("queued", "running") and not is_delayed
    return messages if is_unwritten else [*messages, answer]


async def _user_message(chat: Conversation, turn: ChatTurn) -> StoredMessage:
    parts: list[Part] = []
    for file in await chat.files_of(turn):
        named = {"filename": file.name} if file.name else {}
        parts.append({"type": "file", "mediaType": file.media_type, "url": file.url, **named})
    try:
        text = await chat.text_of(turn)
    except Refused as error:  # the chat's `text=` has failed, which is logged
        if error.status == 503:
            raise
        text = None
    if text or not parts:
        parts.append({"type": "text", "text": text or ""})
    message = StoredMessage(id=sent_as(turn).id, role="user", parts=parts)
    if metadata := await chat.metadata_of(turn):
        message["metadata"] = metadata
    return message


async def stored_answer(
    chat: Conversation, turn: ChatTurn, name: str, start: int, end: int | None, *, is_delayed: bool = False
) -> StoredMessage:
    """The part of a turn between two of its questions, as in `answer_parts`."""
    metadata = usage_metadata(usage_between(turn.steps, start, end))
    answer = None
    if turn.payload is None:
        metadata["reminder"] = True
    if is_delayed:
        metadata |= {"delayed": True, "delayedBy": turn.delayed_by}
    if end is None and turn.state == "stopped":
        metadata["stopped"] = True
    try:
        if end is None and turn.state == "done":
            answer = await chat.answer(turn)
        elif end is None and turn.state == "failed":
            metadata["error"] = await chat.error(turn)
    except Refused as error:
        if error.status == 503:
            raise
        metadata["error"] = str(error)
    has_acted = turn.state in ("failed", "stopped") and chat.call.queries.chat_activity(turn.task).has_acted
    parts = answer_parts(turn, start, end, answer=answer, has_acted=has_acted, is_delayed=is_delayed)
    return StoredMessage(id=name, role="assistant", parts=parts, metadata=metadata)
