"""Bytes that stand for the data in a value, to see whether it has changed. They are never unpacked.

Every node is given the whole history, so no Python code runs for its items: even the hook for pydantic's models is
written in C.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter

from msgspec.msgpack import Encoder

_encode = Encoder(enc_hook=attrgetter("__dict__", "__pydantic_extra__")).encode
"""Raises for any other object, such as a client."""


def image_of(value: object) -> bytes | None:
    """None unless it holds only plain data, times, decimals, UUIDs, enums and models."""
    images = images_of([value])
    return None if images is None else images[0]


def images_of(items: Iterable[object]) -> list[bytes] | None:
    """The image of each item; None if one has none."""
    try:
        return list(map(_encode, items))
    except Exception:  # the fields of a dataclass may be any code
        return None
