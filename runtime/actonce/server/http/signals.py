"""The body of `POST /signal`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from actonce.core.errors import PayloadInvalid
from actonce.core.values.payloads import pack_payload
from actonce.server.http.msgpack_body import with_notes

FIELDS = frozenset({"task", "name", "value", "key", "request_id", "notes"})


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalRequest:
    """A request to send a signal. The engine checks the name and the key."""

    task: str
    name: str
    value: bytes
    key: object
    request_id: object


def read_signal(fields: Any, idempotency_key: str | None, *, is_trusted: bool = False) -> SignalRequest:
    """Check a parsed body, and pack its value. Call it in a thread for a large body.

    Raises:
        PayloadInvalid, PayloadTooLarge: the body or its value is not usable.
    """
    match fields:
        case {"task": str(task), "name": str(name)} if fields.keys() <= FIELDS:
            key = fields.get("key")
            if key is None and idempotency_key:
                key = idempotency_key.strip('"')
            sent = with_notes("the value", fields.get("value"), fields.get("notes"), is_trusted=is_trusted)
            value = pack_payload("the value", sent, with_notes=True)
            return SignalRequest(task=task, name=name, value=value, key=key, request_id=fields.get("request_id"))
    raise PayloadInvalid('the body is {"task": text, "name": text, "value": any JSON or absent, "key": text or absent}')
