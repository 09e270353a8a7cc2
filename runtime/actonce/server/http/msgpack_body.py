"""Bodies in msgpack, for clients that ask for it: unlike JSON, it tells bytes from text."""

from __future__ import annotations

from typing import Any

from actonce.core.errors import PayloadInvalid
from actonce.core.http_protocol import MSGPACK
from actonce.core.values.exact.notes import distrust, without_hidden
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import Packed
from actonce_crdt import add_type_notes, type_notes_of, unpack_value
from actonce_crdt.packing import pack_extended, unpack_extended
from actonce_transports import HttpRequest, HttpResponse


def sends_msgpack(request: HttpRequest) -> bool:
    return request.headers.get("content-type", "").startswith(MSGPACK)


def accepts_msgpack(request: HttpRequest) -> bool:
    return MSGPACK in request.headers.get("accept", "")


def parse_msgpack(body: bytes) -> Any:
    """The value in a body. Call it in a thread for a large body.

    Raises:
        PayloadInvalid: it is malformed.
    """
    try:
        return unpack_extended(body)
    except ValueError as error:
        raise PayloadInvalid(f"the body is not msgpack: {error}") from None


def with_type_notes(what: str, value: object, notes: object, *, is_trusted: bool) -> object:
    """A value of a request with the notes that `Client` sent along. JSON has no bytes, and so cannot carry any.

    Args:
        is_trusted: the caller has all rights. An instance from any other must pass the checks of its class again.
    """
    if not isinstance(notes, bytes) or not notes:
        return value
    return Packed(add_type_notes(pack_payload(what, value), notes if is_trusted else distrust(notes)))


def result_body(task: str, packed: bytes, *, ok: bool, wants_type_notes: bool, is_trusted: bool) -> dict[str, object]:
    """The answer of `GET /result`. Only a caller with all rights learns what the plain form leaves out."""
    body = {"task": task, "ok": ok, "result": unpack_value(packed)}
    if wants_type_notes and (notes := type_notes_of(packed)):
        body["notes"] = notes if is_trusted else without_hidden(notes)
    return body


def msgpack_response(status: int, body: object) -> HttpResponse:
    """An answer whose values are encoded as they are stored."""
    return HttpResponse(status, pack_extended(body), {"content-type": MSGPACK})
