"""Routes that read and change the agent's memory and its conversations."""

from functools import partial
from typing import Annotated, Any, NotRequired, TypedDict

from msgspec import Meta

from actonce.core.auth.tokens import Scope
from actonce.core.errors import MemoryInvalid
from actonce.core.settings import INLINE_BYTES_LIMIT
from actonce.facade.status.steps import paced
from actonce.features.memory.service import NAME_BYTES_MAX, check_text, pack_memory
from actonce.model.conversations import conversation_id, split_conversation
from actonce.rows import ConversationRow, ListedConversation, MemoryName
from actonce.server.http.all_cells import merged_page
from actonce.server.http.bodies import Duration, one_of, shown_as
from actonce.server.http.call import Call
from actonce.server.http.pages import LIMIT, SEARCH, read_limit
from actonce.server.http.places import by_handler, home_cell, of_conversation
from actonce.server.http.responses import Refused
from actonce.server.http.route import WITH_MSGPACK, Answer, Parameter, Route
from actonce.server.http.routes.tasks import ACCEPTED
from actonce_transports import HttpResponse

AFTER = Parameter("after", "Continue after this name, or this KIND/KEY.")
NamePath = Annotated[str, Meta(description="A name in the agent's memory.", examples=["notes"])]
ConversationPath = Annotated[
    str, Meta(description="KIND/KEY. The slash may be percent-encoded.", examples=["chat/ada"])
]


@Route(
    "GET /memory",
    scope=Scope.READ,
    place=home_cell,
    answer={200: Answer("One page, by name.", list[MemoryName])},
    parameters=(Parameter("prefix", "Only names that begin so."), AFTER, LIMIT),
)
async def list_memory(call: Call) -> list[dict[str, Any]]:
    """List the names in memory."""
    prefix = call.query.get("prefix", "")
    after = call.query.get("after", "")
    return await paced(call.queries.memory_names(prefix=prefix, limit=read_limit(call), after=after))


class MemoryValue(TypedDict):
    """A value, or a page of a collection. `next` is the `after` of the next page."""

    name: str
    shape: str
    value: Any
    sources: NotRequired[Any]
    conflicts: list[dict[str, Any]]
    next: NotRequired[str]


@Route(
    "GET /memory/{name}",
    scope=Scope.READ,
    place=home_cell,
    answer={200: Answer("The value, or its writes.", MemoryValue | list[dict[str, Any]], WITH_MSGPACK)},
    parameters=(Parameter("history", "Return its writes instead.", Annotated[str, one_of("1")]), AFTER, LIMIT),
)
async def read_memory(call: Call, name: NamePath) -> HttpResponse:
    """Read a value."""
    if call.is_local:  # over HTTP, every release answers an invalid name with 404
        check_text("the name", name, NAME_BYTES_MAX)
    value: object
    if "history" in call.query:
        value = call.queries.memory_history(name)
    else:
        limit = {"limit": read_limit(call)} if "limit" in call.query else {}
        value = await paced(call.queries.recall(name, after=call.query.get("after", ""), **limit))
    if not value:
        raise Refused(404, f"nothing is remembered under {name!r}")
    return await call.report(value, whole="history" not in call.query)


class MemoryWrite(TypedDict, total=False):
    """Either `value` or `remove`. `field` selects a field of a map, and `text` stores a string as shared text."""

    value: Any
    remove: Annotated[Any, shown_as(bool)]
    field: Annotated[Any, shown_as(str)]
    text: Annotated[Any, shown_as(bool)]
    ttl: Duration


class MemoryWritten(TypedDict):
    """A stored write."""

    name: str
    state: str


@Route(
    "POST /memory/{name}",
    scope=Scope.ADMIN,
    place=home_cell,
    answer={200: Answer("The write is stored.", MemoryWritten), 429: ACCEPTED[429]},
    on_timeout="read the value, then repeat the write",
    large_body=True,
)
async def write_memory(call: Call, name: NamePath, body: MemoryWrite) -> MemoryWritten:
    """Write or remove a value."""
    is_write = "value" in body and not body.get("remove")
    is_removal = "value" not in body and body.get("remove") is True
    if not is_write and not is_removal:
        raise MemoryInvalid(
            'the body is {"value": any JSON, "ttl": seconds or absent}, {"value": "...", "text": true} or '
            '{"remove": true}; "field" names a field of a map'
        )
    packed = b""
    if len(call.request.body) > INLINE_BYTES_LIMIT and "value" in body:
        packed = await call.work_on_body(partial(pack_memory, body["value"]))
    state = await call.command(partial(call.commands.edit_memory, name, body, packed=packed))
    return MemoryWritten(name=name, state=state)


@Route(
    "GET /conversations",
    scope=Scope.READ,
    place=by_handler,
    answer={200: Answer("One page, by name.", list[ListedConversation])},
    parameters=(Parameter("kind", "Only those of this kind."), SEARCH, AFTER, LIMIT),
)
async def list_conversations(call: Call) -> list[dict[str, Any]]:
    """List conversations."""
    return await merged_page(call, partial(_conversations_here, call), by="conversation")


async def _conversations_here(call: Call) -> list[dict[str, Any]]:
    query = call.query
    steps = call.queries.conversations(
        kind=query.get("kind"), after=query.get("after", ""), limit=read_limit(call), search=query.get("search", "")
    )
    return await call.values.fill_in(await paced(steps))


class Conversation(ConversationRow):
    """A conversation with a page of its memory."""

    memory: dict[str, MemoryValue]


@Route(
    "GET /conversations/{conversation}",
    scope=Scope.READ,
    place=of_conversation,
    answer={200: Answer("The conversation.", Conversation, WITH_MSGPACK)},
    parameters=(Parameter("name", "Page through this one collection."), AFTER),
)
async def read_conversation(call: Call, conversation: ConversationPath) -> HttpResponse:
    """Read a conversation and its memory."""
    conversation = conversation_id(*split_conversation(conversation))
    name = call.query.get("name")
    if name is not None:
        check_text("the name", name, NAME_BYTES_MAX)
    found = await paced(call.queries.conversation(conversation, name=name, after=call.query.get("after", "")))
    if found is None:
        raise Refused(404, f"no conversation {conversation!r} is known here")
    return await call.report(found, whole=True)
