"""Restores a part that is neither a container nor a model, such as a `Decimal` from the text "12.50".

These functions reverse `writing.scalar_note`. The readers of models and of leaves both use them.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from datetime import datetime
from enum import Enum
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from actonce.core.values.exact.notes import Zoned
from actonce.core.values.plain_values import to_plain
from actonce.core.values.restoring import build


def read_scalar(cls: type, plain: Any, path: str) -> Any:
    """The instance of one of `notes.SCALARS` that a plain form stands for."""
    if cls is msgspec.UnsetType:
        return msgspec.UNSET
    return cls(plain) if cls.__module__ == "ipaddress" else build(plain, cls, path)


def in_zone(moment: datetime, note: Zoned) -> datetime:
    """Give a moment its time zone back. It keeps only its offset if this machine lacks the zone or has other rules."""
    with suppress(ZoneInfoNotFoundError):
        zoned = moment.replace(tzinfo=ZoneInfo(note.zone), fold=note.fold)
        is_same_moment = zoned.utcoffset() == moment.utcoffset()
        if is_same_moment:
            return zoned
    return moment


def instance_of(cls: Any, plain: Any, path: str) -> Any:
    """The instance of a class that a `Named` note refers to."""
    if issubclass(cls, Enum):
        # A member's value may differ from its plain form, as a tuple does, so the plain forms are compared. An integer
        # needs no search, and may stand for a combination of flags, which the class does not list.
        if not isinstance(plain, int):
            for member in cls:
                if to_plain(member, path, in_model=True) == plain:
                    return member
        return build(plain, cls, path)
    if issubclass(cls, type(plain)):  # such as `class Sku(str)`, whose own constructor must not run again
        return type(plain).__new__(cls, plain)
    # The writer names no other classes than pydantic's, such as its URLs. So that optional library is loaded.
    return sys.modules["pydantic"].TypeAdapter(cls).validate_python(plain)
