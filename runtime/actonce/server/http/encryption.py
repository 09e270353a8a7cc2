"""What comes before the HTTP API: the proof of this replica's certificate, and the refusal of requests in clear."""

from __future__ import annotations

import json

from actonce.core.auth.certificate_proof import PROOF_PATH, SWAPPED_STATUS, Challenge
from actonce.core.auth.tokens import token_digest
from actonce.core.http_protocol import HEALTH_PATHS, JSON, http_token
from actonce.engine.queries import Queries
from actonce.server.http.access import Access
from actonce_transports import HttpHandler, HttpRequest, HttpResponse

TLS_REQUIRED = (
    "this replica requires TLS: use https://, or actonce with --secret-file or --token-file. "
    "A token in this request has travelled in clear"
)


class TlsFront:
    """Wraps the handler and the guard of a replica's port."""

    def __init__(self, *, handler: HttpHandler, access: Access, queries: Queries, tls_required: bool) -> None:
        self._handler = handler
        self._access = access
        self._queries = queries
        self._tls_required = tls_required

    def refuse_head(self, request: HttpRequest) -> HttpResponse | None:
        """As `HttpGuard`."""
        return self._refuse_clear(request) or self._access.refuse_head(request)

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        if (refusal := self._refuse_clear(request)) is not None:
            return refusal
        if request.method == "GET" and request.path == PROOF_PATH:
            return self._prove(request)
        return await self._handler(request)

    def _refuse_clear(self, request: HttpRequest) -> HttpResponse | None:
        is_probe = request.method == "GET" and request.path in HEALTH_PATHS and "authorization" not in request.headers
        if request.encrypted or is_probe or not self._tls_required:
            return None
        return _answer(403, {"error": TLS_REQUIRED})

    def _prove(self, request: HttpRequest) -> HttpResponse:
        challenge = Challenge.parse(request.query)
        if challenge is None:
            return _answer(400, {"error": "nonce, certificate and mac are 64 hexadecimal digits each"})
        if not self._access.secrets:
            return _answer(404, {"error": "this replica has no secret"})
        if challenge.token_id:
            stored = self._queries.token_digest(challenge.token_id)
            if stored is None and not self._queries.has_caught_up():
                return _answer(503, {"error": "this replica cannot check the token until it has caught up"})
            digests = [] if stored is None else [stored]
        else:
            digests = [token_digest(http_token(secret)) for secret in self._access.secrets]
        digest = next(filter(challenge.is_from, digests), None)
        if digest is None:
            return _answer(401, {"error": "the token is not one of this mesh"})
        if challenge.certificate != request.fingerprint.hex():
            return _answer(SWAPPED_STATUS, {"error": "that is not the certificate of this replica"})
        # Even when the replica is crowded: the request that the client came for is yet to be sent.
        return _answer(200, {"proof": challenge.proof(digest)}, connection="keep-alive")


def _answer(status: int, body: dict[str, str], **headers: str) -> HttpResponse:
    return HttpResponse(status, json.dumps(body).encode() + b"\n", {"content-type": JSON, **headers})
