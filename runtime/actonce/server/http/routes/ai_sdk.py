"""Routes that serve the chats to `useChat` of Vercel's AI SDK."""

from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress
from functools import partial
from typing import TypedDict

from actonce.core.auth.tokens import Scope
from actonce.core.errors import NoSuchTask, PayloadInvalid
from actonce.core.http_protocol import JSON
from actonce.facade.status.chats import ChatTurn
from actonce.server.http.call import Call
from actonce.server.http.chats.ai_sdk_chunks import MessageWriter
from actonce.server.http.chats.ai_sdk_dialogue import PageEnd, answer_approvals, send_last_message
from actonce.server.http.chats.ai_sdk_messages import last_answer, latest_turn
from actonce.server.http.chats.ai_sdk_requests import UiPart, UiRequest
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.chats.messages import Said
from actonce.server.http.places import by_handler
from actonce.server.http.reach import named_chat, named_in_path
from actonce.server.http.responses import CROWDED, Refused
from actonce.server.http.route import Answer, ErrorShape, Exempt, Parameter, Route
from actonce.server.http.routes.chats import READS_CHATS, WRITES_CHATS, ChatKind, ConversationKey
from actonce.server.http.streams import HEADERS
from actonce_transports import HttpResponse


class UiError(TypedDict):
    """An error, as a chunk of the type "error"."""

    type: str
    errorText: str


ERRORS = ErrorShape(UiError, lambda status, reason, code: UiError(type="error", errorText=reason))
STREAM = Answer("A UI message stream.", str, ("text/event-stream",))
FAILOVER = Parameter(
    "failover",
    "With `true`, a second `start` chunk replaces the text of a lost run, and closing the stream stops nothing.",
)
DELAYS = Parameter(
    "delays",
    "With `true`, an answer that waits for an outage or an operator has `delayed` and `delayedBy` in its "
    "metadata. Between its attempts, its stream ends and it is not `running`.",
)
SEEN = Parameter(
    "task", "The turn that the user sees. A copy that arrives late then stops or regenerates no newer one."
)
LAST_TASK = Parameter("last_task", "For an edit or a regeneration: the turn of the last answer that the page has.")
LAST_MESSAGE = Parameter("last_message", "With `last_task`: the id of the user's last message after that answer.")


@Route(
    "POST /ai-sdk/{kind}",
    scope=WRITES_CHATS,
    guard=Exempt.CHAT,
    place=by_handler,
    repeatable=lambda call, body: body.trigger != "regenerate-message",
    reach=lambda call, kind, body: named_chat(call, kind, body.id),
    answer={200: STREAM, 412: Answer("An edit or a regeneration would remove messages that the page lacks.", UiError)},
    parameters=(FAILOVER, DELAYS, SEEN, LAST_TASK, LAST_MESSAGE),
    on_timeout="send it again with the same message id",
    body_types=(JSON,),
    large_body=True,
    holds_drain=True,
    takes_files=True,
    errors=ERRORS,
)
async def send_ui_message(call: Call, kind: ChatKind, body: UiRequest) -> HttpResponse:
    """Send a message or answer approvals, as the AI SDK's chat does."""
    chat = await _open(call, kind, body.id)
    last = body.messages[-1]
    answering = next((one for one in body.messages if one.id == body.message_id), last)
    if answered := answering.approvals("approval-responded"):
        follower = await answer_approvals(chat, answered)
        return _stream(chat, _writer(call, answering.parts).write(follower), follower)
    if last.role != "user":
        raise PayloadInvalid("the last message is not the user's, and answers no approval: use resumeStream()")
    page_end = PageEnd(task=call.query.get(LAST_TASK.name), message=call.query.get(LAST_MESSAGE.name))
    answer = await send_last_message(chat, body, seen=call.query.get(SEEN.name), page_end=page_end)
    if isinstance(answer, TurnFollower):
        return _stream(chat, _writer(call).write(answer), answer)
    current = call.queries.current_chat_turn(chat.id)
    asks = current is not None and any(one.key == Said("assistant", answer).reference for one in current.approvals)
    return _stream(chat, _writer(call).write_notice(answer, current if asks else None, len(body.messages)))


@Route(
    "GET /ai-sdk/{kind}/{conversation}/stream",
    scope=READS_CHATS,
    place=by_handler,
    reach=named_in_path,
    answer={200: STREAM, 204: Answer("The chat has no turn, or the latest was stopped.")},
    parameters=(FAILOVER, DELAYS),
    timed_out="this replica has not caught up",
    on_timeout="ask another",
    holds_drain=True,
    errors=ERRORS,
)
async def resume_ui_message(call: Call, kind: ChatKind, conversation: ConversationKey) -> HttpResponse:
    """Read the latest answer again from its start, even if it has ended meanwhile."""
    chat = await _open(call, kind, conversation)
    call.allowance.open_stream()
    turn = await latest_turn(chat)
    if turn is None or turn.state == "stopped":
        return HttpResponse(204)
    message, rest = await last_answer(chat, turn)
    writer = _writer(call)
    return _stream(chat, writer.write_stored(message) if rest is None else writer.write(rest, message), rest)


class Stopped(TypedDict):
    """The turns that were cancelled."""

    tasks: list[str]


@Route(
    "POST /ai-sdk/{kind}/{conversation}/stop",
    scope=(Scope.ADMIN, Scope.CHAT),
    guard=Exempt.CHAT,
    place=by_handler,
    reach=named_in_path,
    answer="The commands are stored.",
    parameters=(SEEN,),
    errors=ERRORS,
)
async def stop_ui_message(call: Call, kind: ChatKind, conversation: ConversationKey) -> Stopped:
    """Cancel the unfinished turns of a chat, but not its reminders."""
    chat = Conversation(call, kind, conversation)
    await chat.catch_up()
    async with chat.confirming(asks_first=not call.queries.is_acting()):  # it may lack the latest turn then
        turns = await _turns_up_to(chat, call.query.get(SEEN.name))
        tasks = [turn.task for turn in turns if turn.done is None and turn.payload is not None]
        for task in tasks:  # the latest first, or it would start
            await chat.cancel(task)
    return Stopped(tasks=tasks)


async def _turns_up_to(chat: Conversation, task: str | None) -> list[ChatTurn]:
    """The recent turns, newest first, without those after the turn `task`."""
    if task is None:
        return await chat.recent_turns()
    with suppress(NoSuchTask):  # which would tell a missing task from another person's
        await chat.call.command(partial(chat.call.commands.find_stream, task))
    seen = chat.turn(task)
    return [one for one in await chat.recent_turns() if one.stamp <= seen.stamp or one.task == seen.merged_into]


async def _open(call: Call, kind: str, conversation: str) -> Conversation:
    chat = Conversation(call, kind, conversation, shows_delays=call.query.get(DELAYS.name) == "true")
    if call.request.crowded:
        raise Refused(503, CROWDED)
    await chat.catch_up()
    return chat


def _fails_over(call: Call) -> bool:
    return call.query.get(FAILOVER.name) == "true"


def _writer(call: Call, continued: Iterable[UiPart] = ()) -> MessageWriter:
    return MessageWriter(continued, fails_over=_fails_over(call))


def _stream(chat: Conversation, chunks: AsyncGenerator[bytes], follower: TurnFollower | None = None) -> HttpResponse:
    return HttpResponse(
        headers={**HEADERS, "x-vercel-ai-ui-message-stream": "v1"},
        stream=chunks,
        on_leave=None if follower is None or _fails_over(chat.call) else chat.on_leave(follower.stop),
    )
