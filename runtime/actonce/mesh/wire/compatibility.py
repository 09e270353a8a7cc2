"""What a version 1 peer can decode. It drops the link on any other tag, and on any further field."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.msgpack import encode as pack
from msgspec.structs import astuple

from actonce.mesh.wire.messages import Message, to_wire

VERSION_1_FIELDS: Final[Mapping[object, int]] = {
    **{1: 12, 2: 8, 3: 1, 4: 1, 5: 1, 6: 3, 7: 0, 8: 1, 9: 1, 16: 1},
    **{32: 2, 33: 1, 34: 1},
    **{48: 1, 49: 1, 50: 2, 51: 2, 52: 4, 53: 1, 54: 1, 55: 0},
    **{64: 3, 65: 4, 72: 2, 73: 3, 74: 3},
}
"""Tag -> number of fields in release 0.1.0. Frozen."""


def encode_for_version_1(message: Message) -> bytes | None:
    """Encode a message without the fields that were added later. None if the whole message was added later."""
    wire = to_wire(message)
    tag = wire.__struct_config__.tag
    count = VERSION_1_FIELDS.get(tag)
    return None if count is None else pack((tag, *astuple(wire)[:count]))
