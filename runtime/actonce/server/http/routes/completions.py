"""Routes that serve the chats to OpenAI's clients, with a kind as the model."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any, Literal, TypedDict
from urllib.parse import quote

from actonce.core.cells import slot_of
from actonce.core.errors import PayloadInvalid
from actonce.core.http_protocol import JSON
from actonce.core.json_text import digest
from actonce.features.chats.successors import UNNAMED
from actonce.features.chats.usage import Usage
from actonce.server.http.call import Call
from actonce.server.http.chats.completions import ERRORS, NO_RETRY, Completion, CompletionRequest, housekeeping_answer
from actonce.server.http.chats.conversation import Conversation, find_chat, header_text, visible_chats
from actonce.server.http.chats.dialogue import HAD_HISTORY, answer_texts, receive
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.chats.messages import Said, Utterance, chat_mark, fingerprint_of, marked_chat
from actonce.server.http.chats.retries import Attempt
from actonce.server.http.places import by_handler, this_cell
from actonce.server.http.reach import default_name, named_chat, own_conversation
from actonce.server.http.responses import CROWDED, Refused, error_response, json_response
from actonce.server.http.route import Answer, Exempt, Parameter, Route
from actonce.server.http.routes.chats import READS_CHATS, WRITES_CHATS, ChatKind
from actonce.server.http.streams import HEADERS
from actonce_transports import HttpResponse

_END_OF_TIME_MS = 16**12 - 1


class Model(TypedDict):
    """A chat."""

    id: str
    object: Literal["model"]
    created: int
    owned_by: str


class ModelList(TypedDict):
    """All chats."""

    object: Literal["list"]
    data: list[Model]


def _model(kind: str) -> Model:
    return Model(id=kind, object="model", created=0, owned_by="actonce")


@Route("GET /v1/models", scope=READS_CHATS, reach=own_conversation, place=this_cell, answer="The chats.", errors=ERRORS)
async def list_models(call: Call) -> ModelList:
    """List the chats as OpenAI models."""
    call.require_code()
    return ModelList(object="list", data=[_model(kind) for kind in visible_chats(call)])


@Route(
    "GET /v1/models/{kind}",
    scope=READS_CHATS,
    reach=own_conversation,
    place=this_cell,
    answer="The chat.",
    errors=ERRORS,
)
async def get_model(call: Call, kind: ChatKind) -> Model:
    """Get a chat as an OpenAI model."""
    return _model(find_chat(call, kind).kind)


def _is_named_by_user(call: Call, body: CompletionRequest) -> bool:
    """A header wins even if it is empty, because a UI may pass on a `user` that its own user has written."""
    chat = visible_chats(call).get(body.model)
    if chat is None or chat.conversation_header.lower() in call.request.headers:
        return False
    return chat.history == "agent" and bool(body.user)


def _conversation_key(call: Call, body: CompletionRequest) -> str:
    """Empty if neither the request nor its token names one."""
    chat = visible_chats(call).get(body.model)
    in_header = header_text(call, chat.conversation_header) if chat is not None else ""
    name = body.user if _is_named_by_user(call, body) else in_header
    return name or default_name(call)


@Route(
    "POST /v1/chat/completions",
    scope=WRITES_CHATS,
    guard=Exempt.CHAT,
    place=by_handler,
    repeatable=True,
    reach=lambda call, body: named_chat(call, body.model, _conversation_key(call, body)),
    answer={200: Answer("A chat completion, or its chunks.", dict[str, Any], (JSON, "text/event-stream"))},
    parameters=(
        Parameter("X-Conversation-Id", "The conversation, in place of `user`.", place="header"),
        Parameter("Idempotency-Key", "A repeat in the conversation gets the same turn.", place="header"),
        Parameter("X-Chat-Task", "Marks a UI's own request, as for a title. It makes no turn.", place="header"),
    ),
    on_timeout="send it again with the same key; without one, read the transcript first",
    body_types=(JSON,),
    large_body=True,
    takes_files=True,
    holds_drain=True,
    errors=ERRORS,
)
async def create_completion(call: Call, body: CompletionRequest) -> HttpResponse:
    """Send a message and get its answer, as an OpenAI chat completion."""
    key = header_text(call, find_chat(call, body.model).key_header) or None
    if call.request.crowded:
        raise Refused(503, CROWDED)
    is_marked = bool(header_text(call, "x-chat-task"))
    try:
        canned = await call.work_on_body(partial(housekeeping_answer, body, is_marked=is_marked))
        if canned is not None:
            return await _respond(call, body, canned, _only(canned))
        return await _converse(call, body, key)
    except Refused as error:  # without a key, a retry could overtake a turn that is still to be written
        return error_response(error.status, str(error), None if key and error.status == 503 else NO_RETRY)


async def _only(text: str) -> AsyncGenerator[str | None]:
    yield text


async def _converse(call: Call, body: CompletionRequest, key: str | None) -> HttpResponse:
    chat, said = await _read(call, body, key)
    respond = partial(_answer, chat, body, key)
    if said.fingerprint is None:
        return await respond(said)
    attempt = Attempt(chat, said, said.fingerprint)
    if not body.stream:  # no client retries a stream that has begun
        call.request.watch_leaving(attempt.leave)
    return await attempt.answer(respond)


async def _answer(chat: Conversation, body: CompletionRequest, key: str | None, said: Utterance) -> HttpResponse:
    call = chat.call
    answer = await receive(chat, said)
    texts = answer_texts(chat, said, answer, is_streamed=bool(body.stream))
    if chat.chat.history == "client" and not _conversation_key(call, body):
        texts = _with_mark(chat, said, answer, texts)
    response = await _respond(call, body, answer, texts)
    if isinstance(answer, str):
        return response
    cannot_return = said.is_whole or (chat.chat.history == "client" and key is None)
    return replace(response, on_leave=chat.on_leave(answer.stop, by_default=cannot_return))


async def _read(call: Call, body: CompletionRequest, key: str | None) -> tuple[Conversation, Utterance]:
    spec = find_chat(call, body.model)
    is_ui = "x-chat-task" in call.request.headers
    *history, message = await call.work_on_body(body.read_messages)
    conversation = _conversation_key(call, body)
    if spec.history == "client":
        key = None if is_ui else key  # a UI's key is that of the answer, and so new for "regenerate"
        if not conversation and (marked := await call.work_on_body(partial(marked_chat, history))):
            conversation = UNNAMED + marked
    elif not conversation and any(one.role == "assistant" for one in history):
        raise PayloadInvalid(
            f"the agent keeps the history itself, so name the conversation in {spec.conversation_header} or in `user`, "
            "or declare the chat with history='client'"
        )
    seed = [key or call.visit.identity().id, *filter(None, [body.user])]
    if call.visit.slots.cell and not conversation and key is None:
        slot = slot_of(await call.work_on_body(partial(fingerprint_of, "", [message])))  # where its twins are
        first = digest(*seed)
        seeds = ([first, str(number)] for number in count())
        seed = next(one for one in seeds if slot_of(f"{body.model}/{UNNAMED}{digest(*one)}") == slot)
    chat = Conversation(call, body.model, conversation or UNNAMED + digest(*seed))
    sender = [chat.user] if chat.user else [call.caller.token.key if call.caller.token is not None else "", body.user]
    said = Utterance(
        message=message,
        history=history,
        key=chat.task_key(key),
        is_whole=is_ui,
        is_anonymous=not conversation,
        sender=None if conversation else sender,
        by_user=_is_named_by_user(call, body),
    )
    return chat, said if key is not None else await _with_fingerprint(chat, said)


async def _with_fingerprint(chat: Conversation, said: Utterance) -> Utterance:
    """The keys of equal requests begin alike, and sort with the latest first."""
    call = chat.call
    scope = said.sender if said.is_anonymous else chat.id
    messages = [*said.history, said.message]
    if chat.chat.history == "client":
        messages = [one for one in messages if one.role in ("user", "assistant")]  # a system prompt may hold the time
    fingerprint = await call.work_on_body(partial(fingerprint_of, scope, messages))
    wall_s = call.visit.identity().wall_s if call.visit.slots.cell else call.queries.wall()
    countdown = _END_OF_TIME_MS - int(wall_s * 1000)
    key = f"{fingerprint}-{countdown:x}-{said.key}{HAD_HISTORY if said.last_answer is not None else ''}"
    is_retry = header_text(call, "x-stainless-retry-count") not in ("", "0")
    return replace(said, key=key, fingerprint=fingerprint, is_retry=is_retry)


async def _with_mark(
    chat: Conversation, said: Utterance, answer: TurnFollower | str, texts: AsyncGenerator[str | None]
) -> AsyncGenerator[str | None]:
    """Ends the answer with the id of its conversation, once the next message has a reason to return there."""
    async with aclosing(texts):
        async for text in texts:
            yield text
    if isinstance(answer, str) or not said.is_anonymous or await _needs_mark(chat, answer):
        yield chat_mark(chat.name.removeprefix(UNNAMED))


async def _needs_mark(chat: Conversation, answer: TurnFollower) -> bool:
    imitates_one = marked_chat([Said("assistant", answer.shown)]) is not None
    return imitates_one or bool(answer.turn.pending) or await chat.has_schedules() or await chat.has_memory()


async def _respond(
    call: Call, body: CompletionRequest, answer: TurnFollower | str, texts: AsyncGenerator[str | None]
) -> HttpResponse:
    completion = Completion(
        id=f"chatcmpl-{call.queries.new_id()}",
        created=int(call.queries.wall()),
        request=body,
        usage=Usage if isinstance(answer, str) else answer.usage,
    )
    if body.stream:
        response = HttpResponse(200, headers=HEADERS, stream=completion.chunks(texts))
    else:
        text = "".join([part async for part in texts if part])
        response = await call.values.run(len(text), partial(json_response, 200, completion.whole(text)))
    if isinstance(answer, str):
        return response
    return replace(response, headers={**response.headers, "x-request-id": quote(answer.turn.task)})
