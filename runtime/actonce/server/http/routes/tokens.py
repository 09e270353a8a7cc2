"""Routes for scoped and conversation tokens, and the proof of this replica's certificate to the holder of a token."""

import math
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import Annotated, TypedDict

from msgspec import Meta, Struct

from actonce.client.exchange import part
from actonce.core.auth.certificate_proof import PROOF_PATH, SWAPPED_STATUS, Challenge
from actonce.core.auth.conversation_tokens import LIFETIME, sign
from actonce.core.auth.tokens import Scope, new_token, token_digest, token_id
from actonce.core.durations import advice_for, read_seconds
from actonce.core.errors import PayloadInvalid
from actonce.core.http_protocol import http_token
from actonce.core.times import LATEST_S, read_time_s
from actonce.facade.status.tokens import TokenRow, iso_time
from actonce.features.tokens.grants import CATCH_UP_S
from actonce.features.tokens.service import NewToken
from actonce.server.http.all_cells import in_all
from actonce.server.http.bodies import Duration, Time
from actonce.server.http.call import Call
from actonce.server.http.places import by_handler, of_conversation, this_cell
from actonce.server.http.responses import Error, Refused, json_response
from actonce.server.http.route import ANY_TOKEN, Answer, Exempt, Parameter, Route
from actonce.server.http.routes.chats import WRITES_CHATS, ChatKind, ConversationKey
from actonce_transports import HttpResponse


class Caller(TypedDict):
    """What the caller may do. `secured` means that the mesh has a secret. `token` is null unless it is scoped."""

    secured: bool
    scopes: list[str]
    token: TokenRow | None


@Route("GET /whoami", scope=ANY_TOKEN, place=this_cell, answer="The caller.", while_catching_up=True)
async def get_caller(call: Call) -> Caller:
    """Get the scopes of the caller's token."""
    scopes = list(Scope) if call.is_admin else call.caller.scopes
    token = call.queries.token_row(call.caller.token) if call.caller.token is not None else None
    return Caller(secured=bool(call.access.secrets), scopes=[str(scope) for scope in scopes], token=token)


class Proof(TypedDict):
    """Shows that the holder of the certificate knows the caller's token."""

    proof: str


@Route(
    f"GET {PROOF_PATH}",
    scope=Scope.READ,
    place=this_cell,
    answer={
        200: Answer("The certificate is the replica's.", Proof),
        SWAPPED_STATUS: Answer("It is another one.", Error),
    },
    parameters=(
        Parameter("id", "The id of a scoped token; empty or absent for the admin token."),
        Parameter("nonce", "32 random bytes, in hex."),
        Parameter("certificate", "The SHA-256 of the certificate (DER) that the caller sees, in hex."),
        Parameter("mac", "Shows that the caller has the token. The HTTP reference has its formula."),
    ),
    is_open=True,
)
async def prove_certificate(call: Call) -> HttpResponse:
    """Confirm a self-signed certificate before sending a token."""
    challenge = Challenge.parse(call.query)
    if challenge is None:
        raise Refused(400, "nonce, certificate and mac are 64 hexadecimal digits each")
    if not call.access.secrets:
        raise Refused(404, "this replica has no secret")
    if challenge.token_id:
        stored = call.queries.token_digest(challenge.token_id)
        if stored is None and not call.queries.has_caught_up():
            raise Refused(503, "this replica cannot check the token until it has caught up")
        digests = [] if stored is None else [stored]
    else:
        digests = [token_digest(http_token(secret)) for secret in call.access.secrets]
    digest = next(filter(challenge.is_from, digests), None)
    if digest is None:
        raise Refused(401, "the token is not one of this mesh")
    if challenge.certificate != call.request.fingerprint.hex():
        raise Refused(SWAPPED_STATUS, "that is not the certificate of this replica")
    # Even when the replica is crowded: the request that the client came for is yet to be sent.
    return json_response(200, Proof(proof=challenge.proof(digest)), {"connection": "keep-alive"})


@Route("GET /tokens", scope=Scope.ADMIN, place=this_cell, answer="All tokens, without their secret parts.")
async def list_tokens(call: Call) -> list[TokenRow]:
    """List scoped tokens."""
    return call.queries.tokens()


class TokenRequest(Struct, forbid_unknown_fields=True):  # a misspelt expiry must not mean none
    """A token to create. A scope is read, submit, chat, admin or hook:PATH. By default it never expires."""

    scopes: Annotated[list[str], Meta(examples=[["read"]])]
    name: str | None = None
    expires_in: Duration = None
    expires_at: Time = None


class CreatedToken(TokenRow):
    """A new token. No later answer holds `token` again."""

    token: str


@Route(
    "POST /tokens",
    scope=Scope.ADMIN,
    guard=Exempt.OUTAGE,
    place=by_handler,
    answer={201: Answer("The token.", CreatedToken)},
    on_timeout="create another token; nobody gets this one",
)
async def create_token(call: Call, body: TokenRequest) -> HttpResponse:
    """Create a scoped token."""
    await call.command(call.commands.when_caught_up)
    token = new_token()
    key = token_id(token)
    assert key is not None
    new = NewToken(
        id=key,
        digest=token_digest(token),
        name=body.name or "",
        scopes=body.scopes,
        issuer=call.caller.token.key if call.caller.token is not None else "",
        expires_ms=_expires_ms(body, call.queries.wall()),
    )
    rows = await in_all(call, partial(store_token, call, new), path="/cells/tokens", fields={"token": asdict(new)})
    return json_response(201, {**next(iter(rows.values())), "token": token})


async def store_token(call: Call, new: NewToken) -> dict[str, object]:
    """Returns its row. A split or an earlier attempt may have brought the token already."""
    if call.queries.token(new.id) is None:
        await call.command(partial(call.commands.create_token, new))
    return _row(call, new.id)


def _expires_ms(body: TokenRequest, wall_s: float) -> int:
    if body.expires_in is None and body.expires_at is None:
        return 0
    if body.expires_in is not None and body.expires_at is not None:
        raise PayloadInvalid("give expires_in or expires_at, not both")
    if body.expires_in is not None:
        seconds = read_seconds(body.expires_in)
        if not seconds:
            raise PayloadInvalid(f"expires_in is not a duration above zero: {advice_for(body.expires_in)}")
        return math.ceil(min(wall_s + seconds, LATEST_S) * 1000)
    try:
        return max(1, math.ceil(read_time_s(body.expires_at) * 1000))  # 0 would mean never
    except ValueError as error:
        raise PayloadInvalid(f"the expiry is not a time: {error}") from None


@Route(
    "DELETE /tokens/{id}",
    scope=Scope.ADMIN,
    guard=Exempt.REVOCATION,
    place=by_handler,
    answer={200: Answer("The revocation is stored.", TokenRow)},
    on_timeout="revoke it again",
)
async def revoke_token(call: Call, id: Annotated[str, Meta(description="The id of a token.")]) -> dict[str, object]:
    """Revoke a token."""
    if call.visit.slots.cell:
        await call.command(call.commands.when_caught_up)  # a new replica does not know the other cells yet
    rows = await in_all(call, partial(_revoke_here, call, id), path=f"/tokens/{part(id)}")
    return dict(next(iter(rows.values())))


async def _revoke_here(call: Call, id: str) -> dict[str, object]:
    guard = call.queries.strict_guard()
    if call.queries.token(id) is None:
        call.refuse_if_cut_off(guard)  # the others may have created it
        await call.command(call.commands.when_caught_up)
    await call.revoke(guard, partial(call.commands.revoke_token, id))
    return _row(call, id)


class ConversationTokenRequest(Struct, forbid_unknown_fields=True):
    """A chat's kind, and the key of one of its conversations. The token lasts an hour by default, and at most a day."""

    kind: Annotated[str, Meta(examples=["reply"])]
    conversation: Annotated[str | int, Meta(examples=["ada"])]
    expires_in: Duration = None


class ConversationToken(TypedDict):
    """A token for an end user."""

    token: str
    expires: str


@Route(
    "POST /conversation-tokens",
    scope=WRITES_CHATS,
    guard=Exempt.STORES_NOTHING,
    place=lambda call, body: of_conversation(call, body.conversation, body.kind),
    repeatable=True,
    answer={200: Answer("The token.", ConversationToken)},
)
async def mint_conversation_token(call: Call, body: ConversationTokenRequest) -> HttpResponse:
    """Mint a token for one conversation."""
    return await mint(call, body.kind, body.conversation, body.expires_in, is_user=False)


async def mint(call: Call, kind: str, key: object, expires_in: object, *, is_user: bool) -> HttpResponse:
    """The answer with a new token for the conversation or the user that `key` names."""
    caller = call.caller
    call.refuse_if_cut_off(call.queries.strict_guard(kind))  # it may lack a revocation, which would end the new token
    if call.queries.write_refusal() is None:
        with suppress(Refused):
            await call.command(call.commands.when_caught_up, limit_s=CATCH_UP_S)
    grant = call.queries.grant(kind, key, LIFETIME if expires_in is None else expires_in, caller.token, is_user=is_user)
    # Whoever has only the secret that is being replaced must not get a token that outlasts it.
    secrets = call.access.secrets if caller.secret is None else [caller.secret]
    minted = ConversationToken(token=sign(grant, secrets), expires=iso_time(grant.expires_ms))
    return json_response(200, minted)


class RevokedTokens(TypedDict):
    """The conversation whose tokens have ended."""

    conversation: str


@Route(
    "DELETE /conversation-tokens/{kind}/{conversation}",
    scope=WRITES_CHATS,
    guard=Exempt.REVOCATION,
    place=of_conversation,
    repeatable=True,
    answer="Every live member refuses the tokens that were minted so far.",
    on_timeout="revoke them again",
)
async def revoke_conversation_tokens(call: Call, kind: ChatKind, conversation: ConversationKey) -> RevokedTokens:
    """Revoke all tokens of a conversation."""
    revoke = partial(call.commands.revoke_conversation_tokens, kind, conversation)
    await call.revoke(call.queries.guard_of(kind), revoke)
    return RevokedTokens(conversation=f"{kind}/{conversation}")


def _row(call: Call, key: str) -> dict[str, object]:
    token = call.queries.token(key)
    return dict(call.queries.token_row(token)) if token is not None else {"id": key}  # it expired long ago
