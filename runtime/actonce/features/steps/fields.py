"""Reads the data that a call's ordinary digest leaves out, such as the code in `Voucher(code)`. Pure.

`replay/identity.py` covers texts, numbers, containers and models, and calls all else *opaque*. Some of that is input
too: a plain object, a list that a lambda has captured, or data that is nested very deeply. This module writes such
values as text, of which a record holds one digest. **The text is equal on every replica.** So it leaves out:

- a connection, a lock, a secret, and any other object that is more than its fields;
- a *service*, which is an object that the app keeps for all its tasks (`app_objects.py`), but for its key;
- the private fields and the credentials of an object that holds a connection, since a login may be renewed.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from functools import cached_property
from inspect import getmembers_static
from operator import attrgetter
from types import CodeType
from typing import Any

from actonce.core.values.images import json_of
from actonce.features.changes import tables
from actonce.features.changes.objects import (
    ABSENT,
    COLLECTIONS,
    OBJECTS,
    Kind,
    attributes_of,
    contents_of,
    is_row,
    kind_of,
    kind_of_class,
    slots_of,
)
from actonce.features.replay.identity import LONG_ITEMS, SCALARS, VALUES_MAX, field_names
from actonce.features.steps.inputs import SECRET_NAME
from actonce.features.steps.standard_values import AS_DATA, MAY_CHANGE

DEPTH_MAX = 100
"""Deeper data is left out, so that reading it cannot overflow the stack."""
_READABLE = (*COLLECTIONS, *OBJECTS, Kind.TABLE)
_CONNECTIONS = (Kind.CLIENT, Kind.FOREIGN)


class Fields:
    """Reads the opaque values of one call."""

    def __init__(self, name_of_service: Callable[[object], str | None]) -> None:
        self._name_of_service = name_of_service
        self._values_left = VALUES_MAX
        self._enclosing: set[int] = set()
        """The ids of the values that are being read. One of them may hold itself."""
        self._has_left_out = False

    def text_of(self, opaque: list[object]) -> bytes:
        """Return the data in these values, or b"" if they have none."""
        classes = set(map(type, opaque)) - {CodeType}
        if len(opaque) >= LONG_ITEMS and (text := _text_of_many(opaque, classes)) is not None:
            return text
        readable = [value for value in opaque if _is_readable(value) and not self._is_shared_collection(value)]
        return b"".join(map(self._text, readable))

    def _text(self, value: Any) -> bytes:
        self._values_left -= 1
        if as_data := AS_DATA.get(type(value)):
            with suppress(Exception):  # the mapping behind a view may fail, or a thread may change it
                value = as_data(value)
        kind = kind_of(value)
        if kind is Kind.VALUE or isinstance(value, SCALARS):
            return ascii(value.name if isinstance(value, Enum) else str(value)).encode()
        is_past_limits = self._values_left <= 0 or len(self._enclosing) >= DEPTH_MAX
        if kind in _READABLE and not is_past_limits and id(value) not in self._enclosing:
            self._enclosing.add(id(value))
            try:
                with suppress(Exception):  # a proxy may refuse any attribute, and a thread may change a container
                    return self._content(value, kind)
            finally:
                self._enclosing.remove(id(value))
        self._has_left_out = True
        return b""

    def _content(self, value: Any, kind: Kind) -> bytes:
        if kind is Kind.TABLE:
            return tables.digest(value).hex().encode()
        if kind in OBJECTS:
            name = self._name_of_service(value)
            return self._object(value, kind) if name is None else name.encode(errors="replace")
        if len(value) >= LONG_ITEMS and (text := json_of(value)) is not None:
            return text
        if kind is Kind.MAPPING:
            items = [self._text(key) + b":" + self._text(item) for key, item in list(value.items())]
        else:
            items = list(map(self._text, list(value)))
        return b"[%b]" % b",".join(items if kind is Kind.SEQUENCE else sorted(items))

    def _object(self, value: Any, kind: Kind) -> bytes:
        if is_row(value):  # its session loads and drops its other fields
            return self._text(value.pk if hasattr(value, "_state") else value._sa_instance_state.identity)
        names = field_names(value)
        fields = attributes_of(value) if names is None else {name: getattr(value, name, None) for name in names}
        if any(kind_of(field) in _CONNECTIONS for field in fields.values()):
            fields = {name: field for name, field in fields.items() if name[0] != "_" and not SECRET_NAME.search(name)}
        own = sorted((name, field) for name, field in fields.items() if not self._is_shared_collection(field))

        had_left_out, self._has_left_out = self._has_left_out, False
        text = b"{%b}" % b",".join(name.encode() + b"=" + self._text(field) for name, field in own)
        # A library's object that holds more than data is a client, or has caches that its user knows nothing of.
        is_machinery = kind is Kind.FOREIGN and self._has_left_out
        self._has_left_out |= had_left_out
        return b"" if is_machinery else text

    def _is_shared_collection(self, value: object) -> bool:
        is_mutable = kind_of(value) in COLLECTIONS and not isinstance(value, tuple | frozenset)
        return (is_mutable or type(value) in MAY_CHANGE) and self._name_of_service(value) is not None


def _is_readable(value: object) -> bool:
    return kind_of(value) in _READABLE or type(value) in AS_DATA


def _text_of_many(opaque: list[object], classes: set[type]) -> bytes | None:
    """Read many objects that hold only data, such as messages, without a Python call for each. Otherwise None."""
    contents = []
    for cls in sorted(classes, key=attrgetter("__qualname__")):
        has_caches = any(isinstance(member, cached_property) for _, member in getmembers_static(cls))
        if kind_of_class(cls) is not Kind.OBJECT or has_caches:
            return None
        objects = [value for value in opaque if type(value) is cls]
        slots = {name: [one for one in values if one is not ABSENT] for name, values in slots_of(objects).items()}
        contents.append((list(contents_of(objects, Kind.OBJECT)), slots))
    return json_of(contents) if contents else None
