"""Routes that talk to the kinds which the agent declares as chats."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Annotated, TypedDict

from msgspec import Meta, Struct

from actonce.core.auth.tokens import Scope
from actonce.core.errors import WrongState
from actonce.facade.status.selection import Cursor
from actonce.features.chats.events import ChatEvent
from actonce.server.http.call import Call
from actonce.server.http.chats.changes import versions
from actonce.server.http.chats.conversation import Conversation, Transcript, header_text, row_size, visible_chats
from actonce.server.http.chats.following import KEEP_ALIVE, TurnFollower, data_line
from actonce.server.http.chats.messages import Said, Utterance
from actonce.server.http.chats.reminders import reminder_rows, said_events
from actonce.server.http.chats.rewrites import replace_turns, replaced_turns
from actonce.server.http.pages import LIMIT, read_limit
from actonce.server.http.places import by_handler, of_stream, this_cell
from actonce.server.http.reach import named_in_path, own_conversation, turn_in_path
from actonce.server.http.responses import CROWDED, Refused, json_response
from actonce.server.http.route import Answer, Exempt, Parameter, Route
from actonce.server.http.routes.tasks import ACCEPTED, IDEMPOTENCY_KEY, KEY, Submitted, TaskPath
from actonce.server.http.streams import END_ID, HEADERS
from actonce_transports import HttpResponse

WRITES_CHATS = (Scope.SUBMIT, Scope.CHAT)
READS_CHATS = (Scope.READ, *WRITES_CHATS)
ChatKind = Annotated[str, Meta(description="A kind that is declared with agent.chat.", examples=["reply"])]
ConversationKey = Annotated[str, Meta(description="The key of the conversation.", examples=["ada"])]
CHANGES = Parameter("changes", "With `true`, each event is instead the chat's `version`: now, and after any change.")


class ChatRow(TypedDict):
    """A kind that is served as a chat."""

    kind: str


class ChatList(TypedDict):
    """The chats, by kind."""

    chats: list[ChatRow]


@Route("GET /chats", scope=READS_CHATS, reach=own_conversation, place=this_cell, answer="All chats.")
async def list_chats(call: Call) -> ChatList:
    """List the kinds that are served as chats."""
    return ChatList(chats=[ChatRow(kind=kind) for kind in visible_chats(call)])


class ChatMessage(Struct):
    """What the user wrote. Its key counts within the conversation."""

    text: Annotated[str, Meta(examples=["hello"])]
    key: Annotated[str | int | None, KEY] = None


@Route(
    "POST /chat/{kind}/{conversation}",
    scope=WRITES_CHATS,
    guard=Exempt.CHAT,
    place=by_handler,
    repeatable=True,
    reach=named_in_path,
    answer=ACCEPTED,
    parameters=(IDEMPOTENCY_KEY,),
    on_timeout="send it again with the same key; without one, read the transcript first",
)
async def send_message(call: Call, kind: ChatKind, conversation: ConversationKey, body: ChatMessage) -> HttpResponse:
    """Send a message to a chat."""
    chat = Conversation(call, kind, conversation)
    key = body.key if body.key is not None else header_text(call, "idempotency-key") or None
    message = await chat.prepare(body.text)
    said = Utterance(message=Said("user", body.text), history=(), key=chat.task_key(key), replaces=())
    replaced = await replaced_turns(chat, said)
    is_repeat = bool(replaced) and chat.find_turn(chat.task_of(said.key)) is not None
    if not is_repeat and (notice := await replace_turns(chat, said, replaced)) is not None:
        raise WrongState(notice.strip("*"))
    if chat.chat.interrupt_approvals and chat.find_turn(chat.task_of(said.key)) is None:
        await chat.release_approved_calls()
    submitted = await chat.submit(chat.ahead_of_approval(message), said.key)
    is_new = submitted.new or key is None
    return json_response(202 if is_new else 200, Submitted(task=submitted.task, new=is_new))


@Route(
    "GET /chat/{kind}/{conversation}",
    scope=READS_CHATS,
    place=by_handler,
    reach=named_in_path,
    answer={200: Answer("One page. An unknown conversation has no turns.", Transcript)},
    parameters=(LIMIT, Parameter("cursor", "The `earlier` of another page.")),
    timed_out="this replica has not caught up",
    on_timeout="ask another",
)
async def get_transcript(call: Call, kind: ChatKind, conversation: ConversationKey) -> HttpResponse:
    """Read the turns of a chat, including unfinished and failed ones."""
    chat = Conversation(call, kind, conversation)
    cursor = Cursor.decode(call.query["cursor"]) if "cursor" in call.query else None
    await chat.catch_up()
    transcript = await chat.transcript(limit=read_limit(call), cursor=cursor)
    size = sum(map(row_size, transcript["turns"]))
    return await call.values.run(size, partial(json_response, 200, transcript))


@Route(
    "GET /chat-reminders/{kind}/{conversation}",
    scope=READS_CHATS,
    place=by_handler,
    reach=named_in_path,
    answer={
        200: Answer("Each event is a turn of the transcript. The recent ones come first.", str, ("text/event-stream",)),
        429: ACCEPTED[429],
    },
    parameters=(CHANGES,),
    timed_out="this replica has not caught up",
    on_timeout="ask another",
)
async def stream_reminders(call: Call, kind: ChatKind, conversation: ConversationKey) -> HttpResponse:
    """Read the reminders of a chat as they arrive."""
    if call.request.crowded:
        raise Refused(503, CROWDED)
    chat = Conversation(call, kind, conversation)
    await chat.catch_up()
    call.allowance.open_stream()
    events = versions(chat) if call.query.get(CHANGES.name) == "true" else reminder_rows(chat)
    return HttpResponse(200, headers=HEADERS, stream=events)


def _turn_or_reminder_in_path(call: Call, task: str) -> str | None:
    reminder = call.queries.chat_reminder(task)
    return turn_in_path(call, task) if reminder is None else reminder.conversation


@Route(
    "GET /chat-stream/{task}",
    scope=READS_CHATS,
    place=of_stream,
    reach=_turn_or_reminder_in_path,
    answer={
        200: Answer(
            "Events: delta, reasoning, reset, tool_call, tool_result, approval, question, and last end.",
            str,
            ("text/event-stream",),
        ),
        204: Answer("The caller has read the last event."),
        429: ACCEPTED[429],
    },
    parameters=(Parameter("Last-Event-ID", "Begin with a reset.", place="header"),),
    timed_out="this replica has not caught up",
    on_timeout="ask another",
    holds_drain=True,
)
async def stream_turn(call: Call, task: TaskPath) -> HttpResponse:
    """Read the answer to a message as it is written."""
    if call.request.crowded:
        raise Refused(503, CROWDED)
    reminder = call.queries.chat_reminder(task)
    if reminder is None:
        chat = await Conversation.of_turn(call, task)
    else:
        chat = Conversation.with_id(call, reminder.conversation)
    last_id = call.request.headers.get("last-event-id")
    if last_id == END_ID:
        return HttpResponse(204)
    call.allowance.open_stream()
    events: AsyncGenerator[ChatEvent | None]
    if reminder is not None and reminder.is_foreign:
        events = said_events(task, await chat.answer(reminder))
    else:
        events = _until_leaving(call, TurnFollower(chat, task))
    return HttpResponse(200, headers=HEADERS, stream=_encode(events, resumes=bool(last_id)))


async def _until_leaving(call: Call, follower: TurnFollower) -> AsyncGenerator[ChatEvent | None]:
    """A leaving replica does not wait for the user's reply. The page reads the stream again, from another one."""
    async with aclosing(follower.events(until_question=False)) as events:
        async for event in events:
            if event is None and follower.turn.pending and call.queries.is_leaving():
                return
            yield event


async def _encode(events: AsyncGenerator[ChatEvent | None], *, resumes: bool) -> AsyncGenerator[bytes]:
    if resumes:
        yield data_line({"type": "reset"})
    async with aclosing(events):
        async for event in events:
            yield KEEP_ALIVE if event is None else f"id: {event['type']}\n".encode() + data_line(event)
