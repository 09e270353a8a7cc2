"""Packing of payloads, results and post bodies."""

from __future__ import annotations

from actonce.core.errors import PayloadInvalid, PayloadTooLarge
from actonce.core.settings import PAYLOAD_BYTES_MAX
from actonce_crdt import ValueInvalid, pack_value


def pack_payload(what: str, value: object) -> bytes:
    """Canonical bytes of a payload, an effect's body or a result; `what` it is, in messages, as "the payload".

    Raises:
        PayloadInvalid: it is not JSON-like; the message names the place.
        PayloadTooLarge: it has more than PAYLOAD_BYTES_MAX bytes.
    """
    try:
        packed = pack_value(value, name=what.removeprefix("the ").split()[0])
    except ValueInvalid as error:
        raise PayloadInvalid(f"{what} cannot be stored: {error}") from None
    if len(packed) > PAYLOAD_BYTES_MAX:
        raise PayloadTooLarge(f"{what} has {len(packed):,} bytes; the limit is {PAYLOAD_BYTES_MAX:,} bytes")
    return packed
