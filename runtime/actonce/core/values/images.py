"""Bytes that stand for the data in a value, to hash. They are equal in every process, and are never unpacked.

A history of messages is long, and every step looks at it. So no Python code runs for its items: even the hook for
pydantic's models is written in C. Names of classes are left out, and a tuple equals a list.
"""

from __future__ import annotations

from operator import attrgetter

from msgspec.msgpack import Encoder

_encode = Encoder(enc_hook=attrgetter("__dict__", "__pydantic_extra__"), order="deterministic").encode
"""Raises for any other object, such as a client."""


def image_of(value: object) -> bytes | None:
    """None unless it holds only plain data with text keys, times, decimals, UUIDs, enums and models."""
    try:
        return _encode(value)
    except Exception:  # the fields of a dataclass may be any code
        return None
