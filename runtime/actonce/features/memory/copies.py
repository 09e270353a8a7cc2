"""Notices that a handler has changed a value from memory, and has done nothing with that change. Pure.

A read returns a *copy*. So `ctx.conversation["cart"].append(item)` changes a list that nobody will see again, and the
item is lost. A handler may well change a copy on purpose, as when it adds a hint to a message for its model. But then
it *passes the copy on*: it stores it, returns it, or gives it to a call of `ctx`.

So each copy has a *mark*, a digest of its content, which is renewed whenever the copy is passed on. A copy that differs
from its mark when the handler returns has a change that would be dropped.

This runs in the handler's process, which may be a worker, since it needs the handler's own objects.
"""

from __future__ import annotations

import gc
from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from contextvars import ContextVar
from functools import partial
from itertools import compress
from operator import ne
from types import CellType, FunctionType, MethodType
from typing import NamedTuple

from msgspec.msgpack import Encoder

from actonce.features.changes.objects import COLLECTIONS, OBJECTS, is_inert, kind_of
from actonce.features.memory.scopes import local_name
from actonce.features.steps.functions import inside, skippable

COPIES_MAX = 10_000
"""How many unchanged copies a run keeps watching. A scan of a long list must not hold all its items in RAM."""
DEPTH_MAX = 8
"""How deep in an argument a copy is looked for."""

tool_call: ContextVar[object | None] = ContextVar("actonce_tool_call", default=None)
"""Identifies the running call of a tool. A replay skips a finished call, so its copies are checked when it returns."""

_SCALARS = frozenset({str, bytes, int, float, bool, type(None)})
_DATA = (*COLLECTIONS, *OBJECTS)
_CALLABLE_PARTS = frozenset({FunctionType, MethodType, CellType, partial})
_encode = Encoder(enc_hook=repr).encode


class _Origin(NamedTuple):
    name: str
    field: str | None
    """The field of a map, "" for a register, and None for the item of a list."""


class _Reading(NamedTuple):
    parts: list[object]
    """The copy and what it held when it was read. To pass on an item that was added later does not store that item."""
    tool_call: object | None


class Copies:
    """The values that one run has read from memory and could change. Any thread."""

    def __init__(self, lock: AbstractContextManager[object]) -> None:
        self.histories: set[str] = set()
        """The names under which an adapter keeps a history. Its framework may change those values as it likes."""
        self._values: list[object] = []
        self._marks: list[int] = []
        self._origins: list[_Origin] = []
        self._readings: list[_Reading] = []
        self._room = COPIES_MAX
        self._lock = lock

    def watch[T](self, value: T, name: str, field: str | None) -> T:
        """Note a value that the handler gets, and return it. A step cannot write, so its copies are its own."""
        if type(value) in _SCALARS or name in self.histories or inside.get() or skippable.get():
            return value
        with self._lock:
            if len(self._values) >= self._room:
                self._keep(self._changed())
                self._room = len(self._values) + COPIES_MAX
            self._values.append(value)
            self._marks += _marks_of([value])
            self._origins.append(_Origin(name, field))
            members = gc.get_referents(value)  # a model's fields are one level further down, in its `__dict__`
            self._readings.append(_Reading([value, *members, *gc.get_referents(*members)], tool_call.get()))
        return value

    def passed_on(self, *given: object) -> None:
        """Renew the mark of each changed copy that these objects hold, whole or in part."""
        if not self._values:
            return
        with self._lock:
            changed = self._changed()
            reached = _parts_of(given) if changed else {}
            for index in changed:
                if not reached.keys().isdisjoint(map(id, self._readings[index].parts)):
                    [self._marks[index]] = _marks_of([self._values[index]])

    def assigned(self, name: str, field: str, value: object) -> None:
        """Note a write to a register or a field. Its old copies no longer matter, except for what the value holds."""
        self.passed_on(value)
        with self._lock:
            if (name, field) in self._origins:
                stored = _parts_of([value])
                pairs = enumerate(zip(self._origins, self._values, strict=True))
                self._keep([index for index, (origin, copy) in pairs if origin != (name, field) or id(copy) in stored])

    def handed_over(self, state: object) -> None:
        """Stop watching what a framework's run gets as its state, since its tools change that at any time."""
        with self._lock:
            held = _parts_of([state]) if self._values else {}
            self._keep([index for index, value in enumerate(self._values) if id(value) not in held])

    def deleted(self, name: str) -> None:
        """Note that a whole name is deleted, so that no change to its old values can be lost."""
        with self._lock:
            self._keep([index for index, origin in enumerate(self._origins) if origin.name != name])

    def tool_call_ends(self) -> None:
        """Stop watching what the running call of a tool has read."""
        call = tool_call.get()
        with self._lock:
            self._keep([index for index, reading in enumerate(self._readings) if reading.tool_call is not call])

    def dropped_change(self, result: object) -> str:
        """Return the error for a change that is lost if the handler, or its tool, returns this result; "" for none."""
        if not self._values:
            return ""
        self.passed_on(result)
        call = tool_call.get()
        with self._lock:
            origins = [self._origins[index] for index in self._changed() if self._readings[index].tool_call is call]
        if not origins:
            return ""
        name, field = origins[0]
        if field is None:
            what = f"an item of {local_name(name)!r}"
            cure = "A list's items cannot change, so use a map, and assign the changed value to its field"
        else:
            what = f"a field of {local_name(name)!r}" if field else repr(local_name(name))
            cure = "Assign the changed value to its place again"
        return (
            f"the handler has changed {what} after reading it from memory, but a read returns a copy, so the change "
            f"would be lost. {cure}. If it is not to be stored, change a copy.deepcopy() of the value"
        )

    def _changed(self) -> list[int]:
        """Return the indexes of the copies that differ from their marks."""
        differs = map(ne, _marks_of(self._values), self._marks, strict=True)
        return list(compress(range(len(self._values)), differs))

    def _keep(self, indexes: Sequence[int]) -> None:
        self._values = [self._values[index] for index in indexes]
        self._marks = [self._marks[index] for index in indexes]
        self._origins = [self._origins[index] for index in indexes]
        self._readings = [self._readings[index] for index in indexes]


def _marks_of(values: Sequence[object]) -> list[int]:
    try:
        return list(map(hash, map(_encode, values)))
    except OverflowError, RecursionError, UnicodeError:  # one has no encoding, which is all that is known of it
        return [0] if len(values) == 1 else [_marks_of([value])[0] for value in values]


def _parts_of(roots: Iterable[object]) -> dict[int, object]:
    """Return, by their ids, these objects and all that they hold. A function holds what it has captured."""
    found: dict[int, object] = {}
    level = list(roots)
    for _ in range(DEPTH_MAX):
        new = {id(one): one for one in level if id(one) not in found and _is_part(one)}
        found |= new
        level = []
        for one in new.values():
            level += [one.__closure__, one.__defaults__] if type(one) is FunctionType else gc.get_referents(one)
    found.pop(id(()), None)  # all empty tuples are one object
    return found


def _is_part(value: object) -> bool:
    """Whether a search goes into this object. A client, a module or `ctx` would lead to all objects of the process."""
    cls: type = type(value)
    return cls in _CALLABLE_PARTS or (kind_of(value) in _DATA and not is_inert(cls))
