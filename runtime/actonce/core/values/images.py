"""Bytes that stand for the data in a value, to hash. They are equal in every process, and are never unpacked.

A history of messages is long, and every step looks at it. So no Python code runs for its items: even the hook for
pydantic's models is written in C. Names of classes are left out, and a tuple equals a list.
"""

from __future__ import annotations

from operator import attrgetter

from msgspec import json, msgpack

_fields_of_model = attrgetter("__dict__", "__pydantic_extra__")
"""Raises for any other object, such as a client."""
_encode = msgpack.Encoder(enc_hook=_fields_of_model, order="deterministic").encode
_encode_json = json.Encoder(enc_hook=_fields_of_model, order="deterministic").encode


def image_of(value: object) -> bytes | None:
    """None unless it holds only plain data with text keys, times, decimals, UUIDs, enums and models."""
    try:
        return _encode(value)
    except Exception:  # the fields of a dataclass may be any code
        return None


def json_of(value: object) -> bytes | None:
    """As `image_of`, but as text, in which times and numbers can be searched for."""
    try:
        return _encode_json(value)
    except Exception:
        return None
