"""Routes for users: their tokens, the list of their chats, and their erasure."""

from functools import partial
from typing import Annotated, TypedDict

from msgspec import Meta, Struct

from actonce.core.auth.tokens import Scope
from actonce.core.errors import PayloadInvalid
from actonce.core.user_keys import USER_ERASURE_S, user_prefix
from actonce.facade.status.erasure import ErasureStatus
from actonce.facade.status.selection import Cursor
from actonce.facade.status.steps import paced
from actonce.facade.status.user_chats import UserChats
from actonce.server.http.bodies import Duration
from actonce.server.http.call import Call
from actonce.server.http.chats.conversation import find_chat
from actonce.server.http.pages import LIMIT, read_limit
from actonce.server.http.places import by_handler
from actonce.server.http.route import Answer, Exempt, Parameter, Route
from actonce.server.http.routes.chats import READS_CHATS, WRITES_CHATS, ChatKind
from actonce.server.http.routes.erasure import ErasureStarted, begin_erasure, erasure_status
from actonce.server.http.routes.tokens import ConversationToken, mint
from actonce_transports import HttpResponse

UserPath = Annotated[str, Meta(description="The user, as their token names them.", examples=["ada"])]
USER = Parameter("user", "Whose chats, if the caller has no user token.")


def enter_user(call: Call, kind: str, user: object) -> str:
    """Enter the slot of all the user's chats. Returns what their ids begin with."""
    owner = f"{kind}/{user_prefix(user)}"
    call.visit.enter_conversation(owner)
    return owner


class UserTokenRequest(Struct, forbid_unknown_fields=True):
    """A chat's kind, and your own id of a user. The token lasts an hour by default, and at most a day."""

    kind: Annotated[str, Meta(examples=["reply"])]
    user: Annotated[str | int, Meta(examples=["ada"])]
    expires_in: Duration = None


@Route(
    "POST /user-tokens",
    scope=WRITES_CHATS,
    guard=Exempt.STORES_NOTHING,
    place=by_handler,
    repeatable=True,
    answer={200: Answer("The token.", ConversationToken)},
)
async def mint_user_token(call: Call, body: UserTokenRequest) -> HttpResponse:
    """Mint a token for all chats of one user."""
    enter_user(call, body.kind, body.user)
    return await mint(call, body.kind, body.user, body.expires_in, is_user=True)


class RevokedUser(TypedDict):
    """The user whose tokens have ended."""

    user: str


@Route(
    "DELETE /user-tokens/{kind}/{user}",
    scope=WRITES_CHATS,
    guard=Exempt.REVOCATION,
    place=by_handler,
    repeatable=True,
    answer="Every live member refuses the tokens that were minted so far.",
    on_timeout="revoke them again",
)
async def revoke_user_tokens(call: Call, kind: ChatKind, user: UserPath) -> RevokedUser:
    """Revoke all tokens of a user."""
    enter_user(call, kind, user)
    revoke = partial(call.commands.revoke_conversation_tokens, kind, user_prefix(user))
    await call.revoke(call.queries.guard_of(kind), revoke)
    return RevokedUser(user=user)


def named_user(call: Call) -> str:
    """The user in the query, or else that of the token. `owner_in_request` is the matching reach."""
    grant = call.caller.grant
    user = call.query.get("user", grant.user if grant is not None else "")
    if not user:
        raise PayloadInvalid("only a user has a list of chats: send a user token, or name the user in ?user=")
    return user


def owner_in_request(call: Call, kind: str, **_: object) -> str | None:
    """The reach of a request about the chats of `named_user`, which a conversation token never opens."""
    grant = call.caller.grant
    return f"{kind}/{user_prefix(named_user(call))}" if grant is not None and grant.user else None


@Route(
    "GET /chat/{kind}",
    scope=READS_CHATS,
    place=by_handler,
    reach=owner_in_request,
    answer="One page.",
    parameters=(
        LIMIT,
        Parameter("cursor", "The `earlier` of another page."),
        USER,
    ),
    timed_out="this replica has not caught up",
    on_timeout="ask another",
)
async def list_user_chats(call: Call, kind: ChatKind) -> UserChats:
    """List the chats of a user."""
    find_chat(call, kind)
    owner = enter_user(call, kind, named_user(call))
    call.refuse_if_cut_off(call.queries.strict_guard(kind))
    cursor = Cursor.decode(call.query["cursor"]) if "cursor" in call.query else None
    if call.queries.write_refusal() is None:
        await call.command(call.commands.when_caught_up)
    call.allowance.open_stream(is_urgent=True)  # a long list takes a while
    return await paced(call.queries.user_chats(owner, limit=read_limit(call), cursor=cursor))


@Route(
    "POST /user-erasures/{kind}/{user}",
    scope=Scope.ADMIN,
    guard=Exempt.DELETION,
    place=by_handler,
    answer="Every reachable replica has begun to erase them. `conversation` is what the ids of the chats begin with.",
    on_timeout="repeat the erasure, which goes on where it has stopped",
)
async def erase_user(call: Call, kind: ChatKind, user: UserPath) -> ErasureStarted:
    """Erase all chats of a user from the disks of all replicas, and revoke the user's tokens."""
    return await begin_erasure(call, enter_user(call, kind, user), limit_s=USER_ERASURE_S)


@Route(
    "GET /user-erasures/{kind}/{user}",
    scope=Scope.READ,
    place=by_handler,
    answer="The progress of the user's latest erasure.",
)
async def read_user_erasure(call: Call, kind: ChatKind, user: UserPath) -> ErasureStatus:
    """See which replicas have finished erasing a user's chats."""
    return erasure_status(call, enter_user(call, kind, user))
