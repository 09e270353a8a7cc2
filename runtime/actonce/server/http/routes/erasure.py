"""Routes that delete, erase and export a conversation."""

import sys
from functools import partial
from typing import TypedDict

import anyio
import anyio.lowlevel

from actonce.core.auth.tokens import Scope
from actonce.core.errors import WrongState
from actonce.core.settings import MIB
from actonce.facade.status.erasure import ConversationExport, ErasureStatus
from actonce.facade.status.steps import paced
from actonce.facade.status.turn_share import give_way
from actonce.model.conversations import conversation_id, split_conversation
from actonce.server.http.call import Call
from actonce.server.http.places import of_conversation
from actonce.server.http.responses import Refused
from actonce.server.http.route import WITH_MSGPACK, Answer, Exempt, Route
from actonce.server.http.routes.memory import ConversationPath
from actonce_transports import HttpResponse

HISTORIES_BYTES_MAX = 256 * MIB
"""Every turn repeats the client's history, so those of a chat with photos would fill any memory."""
CHILDREN_END_S = 3.0
"""How long a deletion waits for children. Those that are cancelled with their turn end a moment after it."""
CHILDREN_POLL_S = 0.25


class ConversationDeleted(TypedDict):
    """A deleted conversation, and the number of its turns that were cancelled."""

    conversation: str
    cancelled: int


@Route(
    "DELETE /conversations/{conversation}",
    scope=Scope.ADMIN,
    guard=Exempt.DELETION,
    place=of_conversation,
    answer="No reachable replica shows its messages or its memory any more.",
    on_timeout="repeat the deletion",
)
async def delete_conversation(call: Call, conversation: ConversationPath) -> ConversationDeleted:
    """Cancel a conversation's turns, and then erase it."""
    kind, key = split_conversation(conversation)
    conversation = conversation_id(kind, key)
    async with call.confirming(call.queries.guard_of(kind), asks_first=True):
        deleted = await call.command(partial(call.commands.delete_conversation, conversation))
    if not deleted.found and not await paced(call.queries.chat_has_content(conversation)):
        raise Refused(404, f"no conversation {conversation!r} is known here")
    # The erasure comes last, because it would end the unfinished turns without their failure hooks.
    if (work := await work_that_stays_unfinished(call, conversation)) is not None:
        raise WrongState(
            f"the turns of {conversation!r} are cancelled and its memory is deleted, but its messages and tokens "
            f"remain, because {work}. Repeat the deletion once that has ended, or erase the conversation to drop it"
        )
    await begin_erasure(call, conversation)
    return ConversationDeleted(conversation=conversation, cancelled=deleted.cancelled)


async def work_that_stays_unfinished(call: Call, conversation: str) -> str | None:
    """Describe what must not vanish with the messages, such as an order in a child or a payment in doubt."""
    deadline = anyio.current_time() + CHILDREN_END_S
    while (work := await paced(call.queries.unfinished_work(conversation))) is not None:
        if anyio.current_time() >= deadline:
            return work
        await anyio.sleep(CHILDREN_POLL_S)
    return None


class ErasureStarted(ErasureStatus):
    """A new erasure. `found` says whether this replica knew the conversation."""

    found: bool


@Route(
    "POST /erasures/{conversation}",
    scope=Scope.ADMIN,
    guard=Exempt.DELETION,
    place=of_conversation,
    answer="Every reachable replica has begun to erase it.",
    on_timeout="repeat the erasure",
)
async def erase_conversation(call: Call, conversation: ConversationPath) -> ErasureStarted:
    """Erase a conversation from the disks of all replicas."""
    return await begin_erasure(call, conversation_id(*split_conversation(conversation)))


async def begin_erasure(call: Call, conversation: str, *, limit_s: float | None = None) -> ErasureStarted:
    async with call.confirming(call.queries.guard_of(split_conversation(conversation)[0]), asks_first=True):
        found = await call.command(partial(call.commands.erase_conversation, conversation), limit_s=limit_s)
    return ErasureStarted(**erasure_status(call, conversation), found=found)


@Route(
    "GET /erasures/{conversation}",
    scope=Scope.READ,
    place=of_conversation,
    answer="The progress of its latest erasure.",
)
async def read_erasure(call: Call, conversation: ConversationPath) -> ErasureStatus:
    """See which replicas have finished erasing a conversation."""
    return erasure_status(call, conversation_id(*split_conversation(conversation)))


def erasure_status(call: Call, conversation: str) -> ErasureStatus:
    status = call.queries.erasure(conversation)
    if status is None:
        raise Refused(404, f"no erasure of {conversation!r} is known here")
    return status


@Route(
    "GET /exports/{conversation}",
    scope=Scope.READ,
    place=of_conversation,
    answer={200: Answer("All that is stored of it, with large values whole.", ConversationExport, WITH_MSGPACK)},
)
async def export_conversation(call: Call, conversation: ConversationPath) -> HttpResponse:
    """Export a conversation's memory, its turns and their descendants."""
    conversation = conversation_id(*split_conversation(conversation))
    found = await paced(call.queries.export_conversation(conversation))
    if found is None:
        raise Refused(404, f"no conversation {conversation!r} is known here")
    await call.values.shorten_shared(found["tasks"], before=("messages",), bytes_max=HISTORIES_BYTES_MAX)
    for part in (*found["tasks"], *found["memory"].values()):
        await call.values.fill_in(part, whole=True)
        await give_way()
    return await call.encode(found, size=sys.maxsize)
