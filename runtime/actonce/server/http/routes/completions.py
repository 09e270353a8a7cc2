"""Routes that serve the chats to OpenAI's clients, with a kind as the model."""

from dataclasses import replace
from functools import partial
from typing import Any, Literal, TypedDict
from urllib.parse import quote

from actonce.core.errors import PayloadInvalid
from actonce.core.http_protocol import JSON
from actonce.features.chats.questions import digest
from actonce.server.http.call import Call
from actonce.server.http.chats.completions import ERRORS, NO_RETRY, Completion, CompletionRequest, housekeeping_answer
from actonce.server.http.chats.conversation import Conversation, find_chat, header_text, visible_chats
from actonce.server.http.chats.dialogue import Utterance, answer_texts, receive
from actonce.server.http.chats.following import TurnFollower
from actonce.server.http.reach import own_conversation
from actonce.server.http.responses import Refused, error_response, json_response
from actonce.server.http.route import Answer, Parameter, Route
from actonce.server.http.routes.chats import READS_CHATS, WRITES_CHATS, ChatKind
from actonce.server.http.routes.tasks import CROWDED
from actonce.server.http.streams import HEADERS
from actonce_transports import HttpResponse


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


@Route("GET /v1/models", scope=READS_CHATS, reach=own_conversation, answer="The chats.", errors=ERRORS)
async def list_models(call: Call) -> ModelList:
    """List the chats as OpenAI models."""
    return ModelList(object="list", data=[_model(kind) for kind in visible_chats(call)])


@Route("GET /v1/models/{kind}", scope=READS_CHATS, reach=own_conversation, answer="The chat.", errors=ERRORS)
async def get_model(call: Call, kind: ChatKind) -> Model:
    """Get a chat as an OpenAI model."""
    return _model(find_chat(call, kind).kind)


def _conversation_key(call: Call, body: CompletionRequest) -> str:
    """Empty if neither the request nor its token names one."""
    chat = visible_chats(call).get(body.model)
    in_header = header_text(call, chat.conversation_header) if chat is not None else ""
    return in_header or body.user or (call.caller.grant.key if call.caller.grant is not None else "")


@Route(
    "POST /v1/chat/completions",
    scope=WRITES_CHATS,
    reach=lambda call, body: f"{body.model}/{_conversation_key(call, body)}",
    answer={200: Answer("A chat completion, or its chunks.", dict[str, Any], (JSON, "text/event-stream"))},
    parameters=(
        Parameter("X-Conversation-Id", "The conversation, in place of `user`.", place="header"),
        Parameter("Idempotency-Key", "A repeat in the conversation gets the same turn.", place="header"),
        Parameter("X-Chat-Task", "Marks a UI's own request, as for a title. It makes no turn.", place="header"),
    ),
    on_timeout="send it again with the same key; without one, read the transcript first",
    body_types=(JSON,),
    large_body=True,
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
        return await _respond(call, body, canned or await _receive(call, body, key))
    except Refused as error:  # without a key, a retry could overtake a turn that is still to be written
        return error_response(error.status, str(error), None if key and error.status == 503 else NO_RETRY)


async def _receive(call: Call, body: CompletionRequest, key: str | None) -> TurnFollower | str:
    conversation = _conversation_key(call, body)
    if not conversation and body.last_answer() is not None:
        header = find_chat(call, body.model).conversation_header
        raise PayloadInvalid(f"the agent keeps the history itself, so name the conversation in {header} or in `user`")
    chat = Conversation(call, body.model, conversation or f"single-{digest(key or call.queries.new_id())}")
    task_key = chat.task_key(key)
    retry_of = None
    if key is None:
        fingerprint = await call.work_on_body(lambda: digest(chat.id, [one.text for one in body.messages], size=8))
        task_key = f"{fingerprint}-{task_key}"
        retry_of = fingerprint if header_text(call, "x-stainless-retry-count") not in ("", "0") else None
    said = Utterance(text=body.new_text(), key=task_key, retry_of=retry_of, last_answer=body.last_answer())
    return await receive(chat, said)


async def _respond(call: Call, body: CompletionRequest, answer: TurnFollower | str) -> HttpResponse:
    completion = Completion(id=f"chatcmpl-{call.queries.new_id()}", created=int(call.queries.wall()), request=body)
    texts = answer_texts(answer, is_streamed=bool(body.stream))
    if body.stream:
        response = HttpResponse(200, headers=HEADERS, stream=completion.chunks(texts))
    else:
        text = "".join([part async for part in texts if part])
        response = await call.values.run(len(text), partial(json_response, 200, completion.whole(text)))
    if isinstance(answer, str):
        return response
    return replace(response, headers={**response.headers, "x-request-id": quote(answer.turn.task)})
