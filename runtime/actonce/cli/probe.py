"""Asks a replica whether it is ready, without the imports of the full client. A supervisor does so every few seconds.

It connects as `client/connecting.py` does, but only where all goes well. Anything else, such as an unknown token or a
slow answer, is left to the full client, which also explains what is wrong.
"""

from __future__ import annotations

import hmac
import json
import os
import socket
from contextlib import ExitStack
from dataclasses import replace
from typing import Any
from urllib.parse import urlencode

import h11

from actonce.cli.failure import Failure
from actonce.cli.target import Credentials, nobody_answers
from actonce.core.auth.certificate_proof import NONCE_BYTES, PROOF_PATH, Challenge
from actonce.core.auth.secret_list import parse_secrets
from actonce.core.auth.tokens import token_digest
from actonce.core.http_protocol import JSON, http_token
from actonce_transports import Tls, TlsInvalid
from actonce_transports.address import Address
from actonce_transports.tls import ClientContexts, fingerprint

PATIENCE_S = 2.0
ANSWER_BYTES_MAX = 1 << 16


def probe(address: Address, credentials: Credentials, tls: Tls) -> tuple[bool, list[str] | None] | None:
    """Return whether the replica is ready, and its warnings; or None if the full client has to ask.

    Raises:
        Failure: nothing listens at the address.
    """
    token, secret = credentials
    if secret is not None:
        token = http_token(parse_secrets(secret)[0])
    try:
        status, answer = _ask(address, token, tls)
    except ConnectionRefusedError:
        raise Failure(nobody_answers([address])) from None
    except OSError, ValueError, RecursionError, TlsInvalid, h11.ProtocolError:
        return None
    return (status == 200, answer.get("degraded")) if status in (200, 503) and "ready" in answer else None


def _ask(address: Address, token: str | None, tls: Tls) -> tuple[int, dict[str, Any]]:
    if token is None and (tls.is_required or tls.files):
        address = replace(address, tls=True)
    headers = {"host": address.authority, "accept": JSON}
    with ExitStack() as stack:
        connection = stack.enter_context(socket.create_connection((address.host, address.port), PATIENCE_S))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if address.tls or token is not None:
            secured = ClientContexts(tls).to(address).wrap_socket(connection, server_hostname=address.server_name)
            connection = stack.enter_context(secured)
            if token is not None:
                if not address.tls:
                    _check_certificate(secured, secured.getpeercert(True) or b"", token, headers)
                headers["authorization"] = f"Bearer {token}"
        return _get(connection, "/readyz", headers)


def _check_certificate(connection: socket.socket, certificate: bytes, token: str, headers: dict[str, str]) -> None:
    """Raise ValueError unless the other end proves that it knows the token, and that the certificate is its own."""
    nonce = os.urandom(NONCE_BYTES)  # noqa: TID251 - a client has no World
    challenge = Challenge.make(token, nonce=nonce, fingerprint=fingerprint(certificate))
    _, answer = _get(connection, f"{PROOF_PATH}?{urlencode(challenge.query)}", headers)
    if not hmac.compare_digest(str(answer.get("proof")).encode(), challenge.proof(token_digest(token)).encode()):
        raise ValueError("the certificate is not proven")


def _get(connection: socket.socket, target: str, headers: dict[str, str]) -> tuple[int, dict[str, Any]]:
    """Return the status and the JSON object of one answer, and leave the connection open."""
    http = h11.Connection(h11.CLIENT)
    connection.sendall(http.send(h11.Request(method="GET", target=target, headers=list(headers.items()))))
    status = 0
    body = b""
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data) and len(body) < ANSWER_BYTES_MAX:
            body += event.data
        elif event is h11.NEED_DATA:
            http.receive_data(connection.recv(ANSWER_BYTES_MAX))
        else:
            raise ValueError("the answer is too long, or not a replica's")
    answer = json.loads(body)
    return status, answer if isinstance(answer, dict) else {}
