"""The payload that stands in for an item which a source found and which cannot be stored.

Its task is written as failed, and fails again if it is retried. It begins with a field of bytes, which no JSON from
outside can imitate.
"""

from __future__ import annotations

from actonce.core.errors import printable, storable
from actonce_crdt import pack_value, unpack_value

ITEM_BYTES_MAX = 8_192
"""Of the item's text. With the reason, it stays below the size from which values become blobs by default."""
REASON_CHARS_MAX = 500

_MARK = "$refused"
_PREFIX = pack_value({_MARK: b"", "item": None, "reason": None}).partition(pack_value("item"))[0]


def pack_refused(*, reason: str, item: str) -> bytes:
    """The stand-in for an item, which is given as text."""
    beginning = printable(item[:ITEM_BYTES_MAX]).encode()[:ITEM_BYTES_MAX].decode(errors="ignore")
    return pack_value({_MARK: b"", "item": beginning, "reason": storable(reason[:REASON_CHARS_MAX])})


def refusal_in(payload: bytes) -> str | None:
    """Why the item was refused, if this is a stand-in."""
    return str(unpack_value(payload).get("reason")) if payload.startswith(_PREFIX) else None
