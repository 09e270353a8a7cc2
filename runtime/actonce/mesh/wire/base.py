"""The base class of all messages, and the field types with their limits.

msgspec enforces types and limits in C while decoding; `MessageBase.is_sound` checks the rest.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta, Struct

ADDRESS_CHARS_MAX = 255
NAME_CHARS_MAX = 64
DIGEST_BYTES = 16

Count: TypeAlias = Annotated[int, Meta(ge=0)]
Address: TypeAlias = Annotated[str, Meta(max_length=ADDRESS_CHARS_MAX)]
Name: TypeAlias = Annotated[str, Meta(max_length=NAME_CHARS_MAX)]
Digest: TypeAlias = Annotated[bytes, Meta(min_length=DIGEST_BYTES, max_length=DIGEST_BYTES)]


class MessageBase(Struct, frozen=True, array_like=True):
    """A message: on the wire the msgpack array `[tag, ...fields]`. At its end, fields with a default may be missing,
    and fields of a later release are skipped.

    Limits hold for what is decoded, not for what is made here: a peer refuses what is beyond them.
    """

    def is_sound(self) -> bool:
        """Whether its fields fit together."""
        return True
