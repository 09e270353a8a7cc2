"""Routes that rename and delete one chat of a user, where the chat is declared with `manage=True`."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated, TypedDict

from msgspec import Meta, Struct

from actonce.core.user_keys import chat_key, user_prefix
from actonce.facade.status.steps import paced
from actonce.features.conversations.titles import TITLE_CHARS_MAX, parse_title
from actonce.model.conversations import conversation_id
from actonce.server.http.access import not_managed
from actonce.server.http.call import Call
from actonce.server.http.chats.conversation import find_chat
from actonce.server.http.places import by_handler
from actonce.server.http.responses import Refused
from actonce.server.http.route import Answer, Exempt, Route
from actonce.server.http.routes.chats import WRITES_CHATS, ChatKind
from actonce.server.http.routes.erasure import begin_erasure, work_that_stays_unfinished
from actonce.server.http.routes.tasks import ACCEPTED
from actonce.server.http.routes.users import USER, enter_user, named_user, owner_in_request

ChatId = Annotated[str, Meta(description="The chat's `id` in the list of the user's chats.", examples=["lunch"])]


class DeletedChat(TypedDict):
    """The chat that is gone."""

    id: str


@Route(
    "DELETE /chat/{kind}/{conversation}",
    scope=WRITES_CHATS,
    guard=Exempt.DELETION,
    place=by_handler,
    managed_reach=owner_in_request,
    answer={200: Answer("No reachable replica lists or shows it any more.", DeletedChat), 429: ACCEPTED[429]},
    parameters=(USER,),
    on_timeout="delete it again",
)
async def delete_chat(call: Call, kind: ChatKind, conversation: ChatId) -> DeletedChat:
    """Erase one chat of a user from the disks of all replicas."""
    stored_as = await _admit(call, kind, conversation)

    async def is_stored() -> bool:
        return call.queries.is_indexed(stored_as) or await paced(call.queries.chat_has_content(stored_as))

    await _require_chat(call, kind, conversation, is_stored)
    # The memory stays until the erasure, so that a chat whose deletion is refused is still listed, and whole.
    async with call.confirming(call.queries.guard_of(kind), asks_first=True):
        await call.command(partial(call.commands.delete_conversation, stored_as, keeps_memory=True))
    if await work_that_stays_unfinished(call, stored_as) is not None:  # its description is for operators
        raise Refused(409, "something that this chat has begun is not finished yet: delete the chat again later")
    await begin_erasure(call, stored_as)
    return DeletedChat(id=conversation)


class NewTitle(Struct, forbid_unknown_fields=True):
    """What the chat is listed as."""

    title: Annotated[str, Meta(description=f"At most {TITLE_CHARS_MAX} characters.", examples=["Lunch on Friday"])]


class RenamedChat(TypedDict):
    """The chat, and its title on one line."""

    id: str
    title: str


@Route(
    "POST /chat-title/{kind}/{conversation}",
    scope=WRITES_CHATS,
    guard=Exempt.CHAT,
    place=by_handler,
    repeatable=True,
    managed_reach=owner_in_request,
    answer={200: Answer("Every live member lists it under this title.", RenamedChat), 429: ACCEPTED[429]},
    parameters=(USER,),
    on_timeout="rename it again",
)
async def rename_chat(call: Call, kind: ChatKind, conversation: ChatId, body: NewTitle) -> RenamedChat:
    """Rename one chat of a user."""
    stored_as = await _admit(call, kind, conversation)
    title = parse_title(body.title)

    async def rename() -> bool:
        async with call.confirming(call.queries.guard_of(kind)):
            found: bool = await call.command(partial(call.commands.rename_chat, stored_as, title))
        return found

    await _require_chat(call, kind, conversation, rename)
    return RenamedChat(id=conversation, title=title)


async def _admit(call: Call, kind: str, chat: str) -> str:
    """Check that the caller may change a chat here and now. Returns the id of its conversation."""
    if not find_chat(call, kind).manage:
        raise Refused(403, not_managed(kind))
    user = named_user(call)
    enter_user(call, kind, user)
    conversation = conversation_id(kind, chat_key(kind, user_prefix(user), chat))
    call.refuse_if_cut_off(call.queries.guard_of(kind))
    call.allowance.take_chat_change()
    await call.command(call.commands.when_caught_up)
    return conversation


async def _require_chat(call: Call, kind: str, chat: str, finds_chat: Callable[[], Awaitable[bool]]) -> None:
    """Answer 404 only once the other members have been heard, since one of them may just have begun the chat."""
    if await finds_chat():
        return
    with call.until_cut_off(call.queries.guard_of(kind)):
        await call.command(partial(call.commands.when_all_known, round_trip=True), cancellable=True)
    if not await finds_chat():
        raise Refused(404, f"no chat {chat!r} of this user is known")
