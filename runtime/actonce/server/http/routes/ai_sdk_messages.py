"""The route by which a page of Vercel's AI SDK reopens a chat."""

from functools import partial

from actonce.core.errors import PayloadInvalid
from actonce.facade.status.selection import Cursor
from actonce.server.http.call import Call
from actonce.server.http.chats.ai_sdk_messages import Messages, read_messages, size_of
from actonce.server.http.chats.changes import Version
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.pages import LIMIT, read_limit
from actonce.server.http.places import by_handler
from actonce.server.http.reach import named_in_path
from actonce.server.http.responses import json_response
from actonce.server.http.route import Answer, Parameter, Route
from actonce.server.http.routes.ai_sdk import DELAYS, ERRORS
from actonce.server.http.routes.chats import READS_CHATS, ChatKind, ConversationKey
from actonce_transports import HttpResponse


@Route(
    "GET /ai-sdk/{kind}/{conversation}/messages",
    scope=READS_CHATS,
    place=by_handler,
    reach=named_in_path,
    answer={200: Answer("One page. An unknown chat has no messages.", Messages)},
    parameters=(
        LIMIT,
        DELAYS,
        Parameter("cursor", "The `earlier` of another page."),
        Parameter("since", "The `version` of an earlier answer, to get only the end of the chat."),
    ),
    timed_out="this replica has not caught up",
    on_timeout="ask another",
    errors=ERRORS,
)
async def get_ui_messages(call: Call, kind: ChatKind, conversation: ConversationKey) -> HttpResponse:
    """Read the messages of a chat, with their files, tool calls and approvals. `limit` counts turns."""
    chat = Conversation(call, kind, conversation, shows_delays=call.query.get(DELAYS.name) == "true")
    cursor = Cursor.decode(call.query["cursor"]) if call.query.get("cursor") else None
    since = Version.decode(call.query["since"]) if call.query.get("since") else None
    if cursor is not None and since is not None:
        raise PayloadInvalid("give `cursor` for earlier messages or `since` for later ones, not both")
    await chat.catch_up()
    page = await read_messages(chat, limit=max(read_limit(call), 1), cursor=cursor, since=since)
    return await call.values.run(size_of(page["messages"]), partial(json_response, 200, page))
