"""The route that serves the chats to AG-UI's clients."""

import importlib
from functools import cache
from types import ModuleType
from typing import Annotated, Any, Literal, TypedDict

from msgspec import Meta, Struct

from actonce.core.extras import needs_extra
from actonce.core.http_protocol import JSON
from actonce.server.http.call import Call
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.places import by_handler
from actonce.server.http.reach import default_name, named_chat
from actonce.server.http.responses import CROWDED, Refused
from actonce.server.http.route import Answer, ErrorShape, Exempt, Route
from actonce.server.http.routes.chats import WRITES_CHATS, ChatKind
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpResponse


class RunInput(Struct, rename="camel"):
    """AG-UI's `RunAgentInput`. The thread is the conversation, and a message's id its key."""

    thread_id: Annotated[str, Meta(examples=["ada"])]
    run_id: Annotated[str, Meta(examples=["m-1"])]
    messages: list[Any]


class RunError(TypedDict):
    """An error, as an AG-UI event. `code` is the name of the Python exception, or else the HTTP status."""

    type: Literal["RUN_ERROR"]
    message: str
    code: str


def _error(status: int, reason: str, code: str | None) -> RunError:
    return RunError(type="RUN_ERROR", message=reason, code=code or str(status))


def _conversation_key(call: Call, body: RunInput) -> str:
    return body.thread_id or default_name(call)


@cache
def _load_runs() -> ModuleType:
    try:
        with needs_extra("ag-ui"):
            return importlib.import_module("actonce.server.http.chats.agui_runs")
    except ImportError as error:
        raise Refused(501, str(error)) from None


@Route(
    "POST /ag-ui/{kind}",
    scope=WRITES_CHATS,
    guard=Exempt.CHAT,
    place=by_handler,
    repeatable=True,
    reach=lambda call, kind, body: named_chat(call, kind, _conversation_key(call, body)),
    answer={200: Answer("AG-UI events, and last RUN_FINISHED or RUN_ERROR.", str, ("text/event-stream",))},
    on_timeout="send it again with the same message id",
    body_types=(JSON,),
    large_body=True,
    takes_files=True,
    holds_drain=True,
    errors=ErrorShape(RunError, _error),
)
async def run_agent(call: Call, kind: ChatKind, body: RunInput) -> HttpResponse:
    """Send a message or answer interrupts, as an AG-UI run."""
    chat = Conversation(call, kind, _conversation_key(call, body))
    if call.request.crowded:
        raise Refused(503, CROWDED)
    is_loaded = _load_runs.cache_info().currsize
    runs = _load_runs() if is_loaded else await call.values.run(HTTP_BODY_BYTES_MAX, _load_runs)  # in a thread
    response: HttpResponse = await runs.start_run(chat)
    return response
