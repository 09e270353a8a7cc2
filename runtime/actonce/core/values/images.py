"""Bytes that stand for the data in a value, to hash or to compare. They are never unpacked.

A history of messages is long, and every step looks at it. So no Python code runs for its items: even the hook for
pydantic's models is written in C. Names of classes are left out, and a tuple equals a list.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter

from msgspec.msgpack import Encoder

_fields_of_model = attrgetter("__dict__", "__pydantic_extra__")
"""Raises for any other object, such as a client."""
_encode = Encoder(enc_hook=_fields_of_model).encode
_encode_sorted = Encoder(enc_hook=_fields_of_model, order="deterministic").encode


def image_of(value: object, *, is_sorted: bool = False) -> bytes | None:
    """None unless it holds only plain data, times, decimals, UUIDs, enums and models.

    Args:
        is_sorted: the order of dicts and sets does not count, so the image is equal in every process. Keys must then
            be text.
    """
    try:
        return _encode_sorted(value) if is_sorted else _encode(value)
    except Exception:  # the fields of a dataclass may be any code
        return None


def images_of(items: Iterable[object]) -> list[bytes] | None:
    """The image of each item; None if one has none."""
    try:
        return list(map(_encode, items))
    except Exception:
        return None
