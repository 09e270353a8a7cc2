"""Turns the input of a call into plain data of bounded size, for people to read. `capture` never raises.

That takes two passes. `_Copier` makes plain data with a bounded amount of work, and hides the values under names such
as "password". `shrink` then cuts that data until it packs into a given number of bytes, which is called its *room*.

Only data is looked into. Any other object appears as the name of its class: its `repr` could hold a key, and reading an
iterator would take the items away from the call.
"""

from __future__ import annotations

import dataclasses
import inspect
import math
import re
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum
from functools import partial
from itertools import islice
from typing import Any

import msgspec

from actonce.core.errors import storable
from actonce.core.values.annotations import is_pydantic_model
from actonce.features.replay.identity import SCALARS
from actonce_crdt import pack_value

INPUT_BYTES_MAX = 16_384
LEFT_OUT = "[… left out …]"
HIDDEN = "[hidden]"

_DEPTH_MAX = 12
_ITEMS_MAX = 200
_VALUES_MAX = 10_000
"""Bounds the work for one input. A text counts as one more value for every `_CHARS_PER_VALUE` characters."""
_CHARS_PER_VALUE = 100
_NAME_BYTES_MAX = 100
_ROOM_MIN = 64
"""Enough for any number, or for a container that holds only `LEFT_OUT`."""
SECRET_NAME = re.compile(
    r"(password|passwd|secret|token|authorization|cookie|credentials?|(api|access|private|secret)[-_]?key)$", re.I
)
_AUTH_NAME = re.compile(r"(^|[-_])auth$|subscription[-_]key$", re.I)
_BEARER = re.compile(r"Bearer [\w.~+/=-]+")


def is_credential(name: str, value: object) -> bool:
    """Whether a field's name says that it holds a credential, or its value is that of an `Authorization` header."""
    is_bearer = isinstance(value, str) and _BEARER.fullmatch(value) is not None
    return is_bearer or bool(SECRET_NAME.search(name) or _AUTH_NAME.search(name))


def capture(read: Callable[[], object]) -> Any:
    """Return a plain copy of `read()` that packs into `INPUT_BYTES_MAX`."""
    try:
        return shrink(_Copier().copy(read(), depth=0), INPUT_BYTES_MAX)
    except Exception as error:
        return f"[unreadable: {type(error).__name__}]"


def arguments(fn: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return a call's arguments by name, including what a `partial` or a lambda holds. None if there are none."""
    if isinstance(fn, partial):
        return arguments(fn.func, (*fn.args, *args), {**fn.keywords, **kwargs})
    try:
        named = dict(inspect.signature(fn).bind_partial(*args).arguments)
    except TypeError, ValueError:
        named = {"args": args} if args else {}
    if inspect.isfunction(fn) and fn.__name__ == "<lambda>":
        defaults = {name: parameter.default for name, parameter in inspect.signature(fn).parameters.items()}
        named = {name: value for name, value in defaults.items() if value is not inspect.Parameter.empty} | named
        with suppress(ValueError):  # a variable is not assigned yet
            named.update(inspect.getclosurevars(fn).nonlocals)
    return {**named, **kwargs} or None


class _Copier:
    """Copies one input as plain data. It leaves out what it comes to after `_VALUES_MAX` values."""

    def __init__(self) -> None:
        self._left = _VALUES_MAX

    def copy(self, value: Any, *, depth: int) -> Any:
        self._left -= 1
        if value is None or isinstance(value, bool):
            return value
        if depth > _DEPTH_MAX or (self._left < 0 and depth > 1):
            return LEFT_OUT
        if isinstance(value, Enum):
            return self.copy(value.value, depth=depth + 1)
        if isinstance(value, int):
            return int(value) if value.bit_length() < 64 else self._text(str(value))
        if isinstance(value, float):
            return float(value) if math.isfinite(value) else str(value)
        if isinstance(value, bytes | bytearray):
            return f"<{len(value)} bytes>"
        if isinstance(value, SCALARS):
            return self._text(str(value))
        if (fields := _fields(value)) is not None:
            return self._dict(fields, depth + 1)
        if isinstance(value, list | tuple | deque | set | frozenset):
            return self._list(list(value), depth + 1)
        return f"<{type(value).__name__}>"

    def _text(self, text: str) -> str:
        if len(text) > 2 * INPUT_BYTES_MAX:
            # `storable` hides the keys in URLs, and would miss one that this cut parts from its URL. But `shrink`
            # later removes the middle of the text, and with it the place of the cut.
            text = f"{text[:INPUT_BYTES_MAX]} {text[-INPUT_BYTES_MAX:]}"
        self._left -= len(text) // _CHARS_PER_VALUE
        return storable(text)

    def _dict(self, fields: dict[Any, Any], depth: int) -> dict[str, Any]:
        copied = {}
        for key, value in list(islice(fields.items(), _ITEMS_MAX)):
            name = cut_text(str(self.copy(key, depth=depth)), _NAME_BYTES_MAX)
            copied[name] = HIDDEN if is_credential(name, value) else self.copy(value, depth=depth)
        return copied | {LEFT_OUT: None} if len(fields) > _ITEMS_MAX else copied

    def _list(self, items: list[Any], depth: int) -> list[Any]:
        """Copy the first item and the newest ones. This consumes `items`.

        It uses at most half of the work that is left, so that what follows a long history is still read.
        """
        reserve = self._left // 2
        newest: list[Any] = []
        while len(items) > 1 and len(newest) < _ITEMS_MAX and self._left > reserve:
            newest.append(self.copy(items.pop(), depth=depth))
        first = [self.copy(item, depth=depth) for item in items[:1]]
        gap = [LEFT_OUT] if len(items) > 1 else []
        return [*first, *gap, *reversed(newest)]


def _fields(value: Any) -> dict[Any, Any] | None:
    """Return the fields of a dict, a struct, a named tuple, a pydantic model or a dataclass, or else None.

    Fields that the class keeps out of dumps or of its `repr` are left out.
    """
    if isinstance(value, dict):
        return value
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    cls: Any = type(value)
    if isinstance(value, tuple) and hasattr(cls, "_fields"):
        return dict(zip(cls._fields, value, strict=True))
    declared = cls.model_fields if is_pydantic_model(cls) else getattr(cls, "__pydantic_fields__", {})
    hidden = {name for name, info in declared.items() if info.exclude or not info.repr}
    if hasattr(cls, "model_computed_fields"):  # a pydantic model
        dumped = value.model_dump(exclude={*hidden, *cls.model_computed_fields}, warnings=False)
        return dumped if isinstance(dumped, dict) else {"root": dumped}
    if dataclasses.is_dataclass(cls):
        names = (field.name for field in dataclasses.fields(cls) if field.repr and field.name not in hidden)
        return {name: getattr(value, name, None) for name in names}
    return None


def shrink(value: Any, room: int) -> Any:
    """Plain data, cut so that it packs into `room` bytes. The ends of lists and of texts are kept."""
    if _size(value) <= room:
        return value
    if room < 2 * _ROOM_MIN:
        return LEFT_OUT
    room -= _ROOM_MIN
    if isinstance(value, str):
        return cut_text(value, room)
    return _shrink_list(value, room) if isinstance(value, list) else _shrink_dict(value, room)


def _shrink_list(items: list[Any], room: int) -> list[Any]:
    """Keep the first item, which is often the system prompt, and as many of the last ones as fit."""
    first = shrink(items[0], max(room // 4, room - _size(items[1:])))
    room -= _size(first)
    newest = []
    for item in reversed(items[1:]):
        newest.append(shrink(item, room))
        room -= _size(newest[-1])
        if newest[-1] is not item:  # it had to be cut, so the room is used up
            break
    if len(newest) < len(items) - 1 and newest[-1] != LEFT_OUT:
        newest.append(LEFT_OUT)
    return [first, *reversed(newest)]


def _shrink_dict(fields: dict[str, Any], room: int) -> dict[str, Any]:
    """Keep the small values whole, and let the large ones share the rest of the room."""
    kept = {}
    for index, name in enumerate(sorted(fields, key=lambda name: _size(fields[name]))):
        fair_share = room // (len(fields) - index)
        value = shrink(fields[name], fair_share - _size(name))
        room -= _size(name) + _size(value)
        if room < 0:
            break
        kept[name] = value
    in_order = {name: kept[name] for name in fields if name in kept}
    return in_order | {LEFT_OUT: None} if len(kept) < len(fields) else in_order


def cut_text(text: str, room: int) -> str:
    """The text in at most `room` bytes of UTF-8, without its middle if need be."""
    data = text.encode()
    if len(data) <= room:
        return text
    third = (room - len(LEFT_OUT.encode())) // 3
    return data[:third].decode(errors="ignore") + LEFT_OUT + data[-2 * third :].decode(errors="ignore")


def _size(value: Any) -> int:
    return len(pack_value(value))
