"""Decides who may make an HTTP request. Only its head is needed, so a refusal comes before the body is read.

With a secret, a request needs a bearer token: a scoped one, or one derived from the secret (`http_token` for
everything, `hook_token` for one webhook). Without a secret, only local programs of the replica's own user and of root
get in, and they need no token. A scoped token is held to its scopes either way.

A conversation token opens only the routes that declare their `reach`, which `HttpApi` checks once the body is there. It
is the only credential that a page of another origin can use, and only if that origin is allowed. A user token is
a conversation token that opens all chats of one user.

A signed webhook needs a fresh signature instead, which `HttpApi` verifies once the body is there.
"""

from __future__ import annotations

import hmac
import math
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import ExitStack, aclosing
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial

import anyio

from actonce.core.auth import conversation_tokens
from actonce.core.auth.conversation_tokens import LIFETIME_S_MAX, Grant
from actonce.core.auth.signatures import SignatureInvalid
from actonce.core.auth.tokens import HOOK_SCOPE, Scope, allows, token_digest, token_id
from actonce.core.errors import ArchiveDamaged, NotSettled
from actonce.core.http_protocol import ERROR_HEADER, hook_token, http_token
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.tokens import iso_time
from actonce.model.webhooks import Webhook
from actonce.server.http.origins import Origins, is_cross_origin
from actonce.server.http.responses import error_response, response_to, uncached
from actonce.server.http.route import ErrorShape, RouteTable
from actonce.server.http.webhooks import may_be_ssl_check
from actonce.tasks.replication.minority import CutOff
from actonce_crdt import Token
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpRequest, HttpResponse
from actonce_transports.address import Address

HOOK = "/hook/"
SAFE_METHODS = ("GET", "OPTIONS")
CLOCK_SKEW_S = 300
"""How far the clock of the replica that minted a token with the longest lifetime may be ahead."""


@dataclass(frozen=True, slots=True)
class Caller:
    """Who makes a request that was admitted."""

    scopes: tuple[str, ...] = ()
    token: Token | None = None
    """The scoped token, if the request came with one, or with a conversation token that it minted."""
    grant: Grant | None = None
    """The claims of a conversation token. Its holder is an end user, who has no scopes and sees no operator data."""
    secret: bytes | None = field(default=None, repr=False)
    """The secret from which its admin token is derived, if it is."""

    @property
    def expires_ms(self) -> int:
        """0 for never."""
        limited = self.grant or self.token
        return limited.expires_ms if limited is not None else 0

    @property
    def account(self) -> str:
        """Whose share of the replica's memory its requests use: that of its end user, its token, or its scopes."""
        if self.grant is not None:
            return f"user {self.grant.conversation}"
        return f"token {self.token.key}" if self.token is not None else f"scopes {' '.join(self.scopes)}"


ANYBODY = Caller()
OWNER = Caller(scopes=(Scope.ADMIN,))


class Access:
    """The access rules of one replica. Use it on the engine thread."""

    def __init__(self, queries: Queries, commands: Commands, secret: bytes | None, table: RouteTable) -> None:
        self._table = table
        self._queries = queries
        self._commands = commands
        self.secrets: Sequence[bytes] = () if secret is None else (secret,)
        """Those whose derived tokens are valid. There are several during a rotation."""
        self.origins = Origins()

    def refuse_head(self, request: HttpRequest) -> HttpResponse | None:
        """The transport's guard: the refusal of a request whose body is still to come, or None."""
        verdict = self.admit(request)
        refusal = verdict if isinstance(verdict, HttpResponse) else _refuse_size(request, verdict)
        return None if refusal is None else self.present(request, refusal)

    def present(self, request: HttpRequest, refusal: HttpResponse) -> HttpResponse:
        """A refusal that does not pass through `HttpApi`, in a form that its client can read."""
        return self.origins.share(request, uncached(self._table.shaped(request, refusal)))

    def admit(self, request: HttpRequest) -> Caller | HttpResponse:
        """The caller, or the refusal."""
        is_allowed_page = self.origins.allows(request)
        if request.method not in SAFE_METHODS and is_cross_origin(request) and not is_allowed_page:
            return _refusal(403, "a web page of another origin may change nothing here")
        if self._queries.lacks_code() and (request.path.startswith(HOOK) or has_conversation_token(request)):
            return response_to(CutOff.without_code())  # only the code says what a signature or such a token opens
        if is_allowed_page or has_conversation_token(request):
            return self._admit_end_user(request)
        hook = self.webhook_of(request)
        is_signed = hook is not None and hook.verifier is not None
        if hook is not None and hook.verifier is not None and request.method == "POST":
            try:
                hook.verifier.check_headers(request.headers, wall_s=self._queries.wall())
            except SignatureInvalid as error:
                return ANYBODY if may_be_ssl_check(hook, request.headers) else _refusal(401, str(error))
            return ANYBODY
        asks_consent = hook is not None and request.method == "OPTIONS"  # as a CloudEvents sender does
        if not self.secrets and not _is_local(request) and not (asks_consent and is_signed):
            return _not_local()
        needed = self._scopes_for(request)
        if asks_consent or needed is None:
            return ANYBODY
        caller = self._identify(request)
        if isinstance(caller, HttpResponse) or not needed or allows(caller.scopes, needed):
            return caller
        reason = f"this request needs the scope {' or '.join(needed)[:120]}; the token has {', '.join(caller.scopes)}"
        return _refusal(403, reason, challenge="insufficient_scope")

    def webhook_of(self, request: HttpRequest) -> Webhook | None:
        """The webhook at the request's path, if there is one."""
        return self._queries.webhooks().get(request.path.removeprefix(HOOK)) if request.path.startswith(HOOK) else None

    async def while_valid(
        self, caller: Caller, respond: Callable[[], Awaitable[HttpResponse]], errors: ErrorShape | None = None
    ) -> HttpResponse:
        """Answer a request that may wait or stream, and end it when the caller's token expires or is revoked."""
        if caller.token is None and caller.grant is None:
            return await respond()
        left_s = caller.expires_ms / 1000 - self._queries.wall() if caller.expires_ms else math.inf
        with anyio.move_on_after(left_s) as valid, ExitStack() as watch:
            if caller.token is not None:
                watch.callback(self._commands.watch_token(caller.token.key, valid.cancel))
            if caller.grant is not None:
                check = partial(self._cancel_if_ended, caller, valid)
                watch.callback(self._commands.watch_revocations(caller.grant.conversation, check))
            response = await respond()
            if response.shortcut is not None:
                response.shortcut.conditions.append(lambda: self._refuse_ended(caller) is None)
            if response.stream is not None:
                return replace(response, stream=self._parts_while_valid(caller, response.stream, errors))
            return self._refuse_ended(caller) or response
        return self._refuse_ended(caller) or _expired(caller)

    def _cancel_if_ended(self, caller: Caller, valid: anyio.CancelScope) -> None:
        if self._refuse_ended(caller) is not None:
            valid.cancel()

    async def _parts_while_valid(
        self, caller: Caller, parts: AsyncGenerator[bytes], errors: ErrorShape | None
    ) -> AsyncGenerator[bytes]:
        """An idle stream ends at its next keep-alive. The client then resumes it, and is told the reason."""
        async with aclosing(parts):
            async for part in parts:
                if (refusal := self._refuse_ended(caller)) is not None:
                    if errors is not None:
                        yield errors.event(refusal)
                    return
                yield part

    def _admit_end_user(self, request: HttpRequest) -> Caller | HttpResponse:
        if not self.secrets and not _is_local(request):
            return _not_local()
        caller = self._identify_end_user(request)
        route = self._table.find(request.method, request.path)
        if isinstance(caller, HttpResponse) or (route is not None and route.reach is not None):
            return caller
        if route is not None and route.managed_reach is not None and caller.grant is not None and caller.grant.user:
            chat = self._queries.chats().get(caller.grant.kind)
            return caller if chat is not None and chat.manage else _refusal(403, not_managed(caller.grant.kind))
        noun = caller.grant and caller.grant.noun
        opened = ", ".join(f"{one.method} {one.shown_path}" for one in self._table.routes if one.reach is not None)
        return _refusal(403, f"a {noun} opens only {opened}", challenge="insufficient_scope")

    def _identify_end_user(self, request: HttpRequest) -> Caller | HttpResponse:
        text = _bearer(request)
        if not text.startswith(conversation_tokens.PREFIX):
            return _refusal(401, "a web page of another origin needs a conversation token: have your backend mint one")
        grant = conversation_tokens.verify(text, self.secrets)
        if grant is None:
            return _invalid("the conversation token is altered, of another mesh, or signed with a former secret")
        if grant.expires_ms > (self._queries.wall() + LIFETIME_S_MAX + CLOCK_SKEW_S) * 1000:
            return _invalid(f"the {grant.noun} lasts longer than is allowed, by this replica's clock")
        if not self._queries.has_caught_up():
            return _catching_up()  # it may lack a revocation, or take the conversation's turns for foreign ones
        issuer = self._queries.token(grant.issuer) if grant.issuer else None
        if grant.issuer and issuer is None:
            return _invalid(f"the token {grant.issuer}, which minted this one, is unknown here")
        caller = Caller(token=issuer, grant=grant)
        return self._refuse_ended(caller, is_reading=request.method in SAFE_METHODS) or caller

    def _scopes_for(self, request: HttpRequest) -> tuple[str, ...] | None:
        """The scopes of which a request needs one; empty if any valid token will do, and None if it needs no token."""
        if request.path.startswith(HOOK):
            return _hook_scopes(request)
        route = self._table.nearest(request.method, request.path)
        if route is not None and not route.path.startswith(HOOK):
            return route.scopes
        return (Scope.READ,) if request.method == "GET" else (Scope.ADMIN,)

    def _identify(self, request: HttpRequest) -> Caller | HttpResponse:
        bearer = _bearer(request)
        in_url = request.query.get("access_token", "") if request.path.startswith(HOOK) else ""
        for secret in self.secrets:
            if _is_same(bearer, http_token(secret)):
                return Caller(scopes=OWNER.scopes, secret=secret)
            if request.path.startswith(HOOK):
                own = hook_token(secret, request.path.removeprefix(HOOK))
                if _is_same(bearer, own) or _is_same(in_url, own):
                    return Caller(scopes=_hook_scopes(request))
        if (key := token_id(bearer)) is not None:
            return self._identify_scoped(request, key, bearer)
        if (key := token_id(in_url)) is not None:
            caller = self._identify_scoped(request, key, in_url)
            if isinstance(caller, Caller) and not all(scope.startswith(HOOK_SCOPE) for scope in caller.scopes):
                return _refusal(403, "URLs end up in logs, so only a token with nothing but hook scopes may be in one")
            return caller
        if not self.secrets:
            return OWNER
        if bearer or in_url:
            return _invalid("the token is not one of this mesh, or not for this route")
        return _refusal(
            401, "this mesh has a secret: send a token (actonce does so with --secret-file or --token-file)"
        )

    def _identify_scoped(self, request: HttpRequest, key: str, text: str) -> Caller | HttpResponse:
        token = self._queries.token(key)
        if token is None or not hmac.compare_digest(token.digest, token_digest(text)):
            if token is None and not self._queries.has_caught_up():
                return _catching_up()
            return _invalid(f"the token {key} is unknown here: it is mistyped, of another mesh, or expired long ago")
        caller = Caller(scopes=token.scopes, token=token)
        if (refusal := self._refuse_ended(caller)) is not None:
            return refusal
        is_member = self._queries.write_refusal() is None
        if is_member and not self._queries.has_caught_up():
            route = self._table.find(request.method, request.path)
            if route is None or not route.while_catching_up:
                return _catching_up()  # the token may have been revoked while this replica was down
        return caller

    def _refuse_ended(self, caller: Caller, *, is_reading: bool = True) -> HttpResponse | None:
        """A request that was admitted earlier counts as reading: it only waits for its answer."""
        token = caller.token
        if token is not None and (self._queries.token(token.key) or token).revoked:
            role = "" if caller.grant is None else ", which minted this one,"
            return _invalid(f"the token {token.key}{role} was revoked")
        try:
            if caller.grant is not None and self._queries.is_revoked(caller.grant, is_reading=is_reading):
                return _invalid(f"the {caller.grant.noun} was revoked")
        except ArchiveDamaged:
            return _catching_up()
        return _expired(caller) if 0 < caller.expires_ms <= self._queries.wall() * 1000 else None


def not_managed(kind: str) -> str:
    """The reason for refusing to rename or delete a chat of this kind."""
    return f"to let users rename and delete their chats, declare agent.chat({kind!r}, manage=True)"


def has_conversation_token(request: HttpRequest) -> bool:
    return _bearer(request).startswith(conversation_tokens.PREFIX)


def _bearer(request: HttpRequest) -> str:
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    return token.lstrip(" ") if scheme.lower() == "bearer" else ""


def _refuse_size(request: HttpRequest, caller: Caller) -> HttpResponse | None:
    is_large = int(request.headers.get("content-length", "0")) > HTTP_BODY_BYTES_MAX
    is_unbounded = "transfer-encoding" in request.headers and Scope.ADMIN not in caller.scopes
    if not is_large and not is_unbounded:
        return None
    if request.method in SAFE_METHODS:
        return _refusal(413, f"{request.method} takes no body")
    if caller.grant is not None:
        return _refusal(413, f"with a conversation token, send a Content-Length of at most {HTTP_BODY_BYTES_MAX:,}")
    return None


def _hook_scopes(request: HttpRequest) -> tuple[str, ...]:
    return (HOOK_SCOPE + request.path.removeprefix(HOOK),)


def _is_local(request: HttpRequest) -> bool:
    """Whether a program on this host asks for itself. The Host header keeps out pages whose name resolves to loopback.

    On Linux, the transport has already taken `loopback` from other users, such as that of a proxy. Any other local
    proxy is known only if it says that it asks for others. It may forward only webhooks, whose signatures it can check.
    """
    for_others = "x-forwarded-for" in request.headers and not request.path.startswith(HOOK)
    return request.loopback and not for_others and _names_loopback(request.headers.get("host", ""))


@lru_cache(maxsize=16)
def _names_loopback(host_header: str) -> bool:
    """It is cached, because a request is admitted up to three times, and parsing an IP address is slow."""
    host = re.sub(":[0-9]*$", "", host_header).strip("[]")
    return Address(host, 0).loopback


def _is_same(given: str, expected: str) -> bool:
    return hmac.compare_digest(given.encode("utf-8", "replace"), expected.encode())


def _not_local() -> HttpResponse:
    return _refusal(
        403,
        "a replica without a secret answers only its own user and root, on its own host: run this as that user, or "
        "give the mesh a secret with --secret-file, and send a token",
    )


def _expired(caller: Caller) -> HttpResponse:
    name = caller.grant.noun if caller.grant is not None else f"token {caller.token and caller.token.key}"
    return _invalid(f"the {name} expired at {iso_time(caller.expires_ms)}")


def _invalid(reason: str) -> HttpResponse:
    return _refusal(401, reason, challenge="invalid_token")


def _catching_up() -> HttpResponse:
    refusal = _refusal(503, "this replica cannot check the token until it has caught up with its peers: try again")
    return replace(refusal, headers={**refusal.headers, "retry-after": "1", ERROR_HEADER: NotSettled.__name__})


def _refusal(status: int, reason: str, *, challenge: str = "") -> HttpResponse:
    """`challenge` is an error code of RFC 6750, section 3.1."""
    headers = {}
    if challenge or status == 401:
        headers["www-authenticate"] = f'Bearer error="{challenge}"' if challenge else 'Bearer realm="actonce"'
    return error_response(status, reason, headers)
