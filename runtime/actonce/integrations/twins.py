"""Tells apart agent runs that have equal input and start in any order, as one prompt for several users does.

What else a run is given, such as its dependencies, cannot be part of its key: that may hold the time of day, and a run
whose key changes starts over, effects included. So each run records its *traits* under a number, and in a replay it
takes the free number whose traits are most like its own.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections import defaultdict, deque
from collections.abc import Iterable
from contextlib import suppress
from datetime import date
from decimal import Decimal
from enum import Enum
from hashlib import blake2b
from itertools import islice
from pathlib import PurePath
from types import ModuleType
from typing import Any
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

import anyio

from actonce import Context, Step, SyncContext

VALUES_MAX = 500
"""How many values of a run are looked at, the outermost first."""

_SCALARS = (str, bytes, float, UUID, Decimal, date, PurePath, Enum)


@dataclasses.dataclass(slots=True)
class _Numbers:
    """Those of the runs with one name."""

    lock: anyio.Lock = dataclasses.field(default_factory=anyio.Lock)
    """They are recorded one at a time, so that a replay finds no gap."""
    count: int = 0
    free: dict[int, set[str]] = dataclasses.field(default_factory=dict)
    """Those of earlier attempts that no run has taken yet, with their traits."""


class Twins:
    """The runs that one attempt of a handler has started outside its main flow."""

    def __init__(self) -> None:
        self._numbers: dict[str, _Numbers] = defaultdict(_Numbers)

    async def has_record(self, context: Context, name: str) -> bool:
        """Whether any attempt has numbered a run with this name."""
        return await context.has_step(Step("parallel run", key=f"{name}-1"))

    async def name(self, context: Context, *, name: str, traits: list[str], debt: Any = None) -> str:
        """`name` with a number that this run keeps in every replay. Call it on the handler's event loop."""
        numbers = self._numbers[name]

        def next_step() -> Step:
            step = Step("parallel run", key=f"{name}-{numbers.count + 1}")
            step._debt = debt
            return step

        async with numbers.lock:
            while await context.has_step(next_step()):
                numbers.free[numbers.count + 1] = set(await context.step(next_step(), _recorded, []))
                numbers.count += 1
            if numbers.free:
                number = min(numbers.free, key=lambda one: len(numbers.free[one].symmetric_difference(traits)))
                del numbers.free[number]
            else:
                await context.step(next_step(), _recorded, traits)
                numbers.count += 1
                number = numbers.count
        return f"{name}-{number}"


async def _recorded(traits: list[str]) -> list[str]:
    return traits


def traits_of(*given: object) -> list[str]:
    """A short hash of each plain value in these objects, together with its place."""
    return [blake2b(text.encode(errors="replace"), digest_size=3).hexdigest() for text in plain_values(*given)]


def plain_values(*given: object) -> list[str]:
    """Each plain value in these objects as a text, together with its place."""
    texts = []
    pending = deque[tuple[str, object]]([("", given)])
    room = VALUES_MAX
    while pending:
        place, value = pending.popleft()
        if isinstance(value, (int, *_SCALARS)):
            texts.append(f"{place}={hex(value) if isinstance(value, int) else value!s}")
        else:
            parts = list(islice(_parts(value), room))
            room -= len(parts)
            pending.extend((f"{place}/{name}", part) for name, part in parts)
    return texts


def state_of(given: object, function: Any) -> object:
    """A value that differs once a tool has changed the object that it is given, or a variable that it closes over."""
    values = [given]
    for cell in getattr(inspect.unwrap(function), "__closure__", None) or ():
        with suppress(ValueError):  # not assigned yet
            values.append(cell.cell_contents)
    return traits_of(*values), [repr([value, getattr(value, "__dict__", None)]) for value in values]


def _parts(value: Any) -> Iterable[tuple[object, object]]:
    """Its items or public attributes."""
    if isinstance(value, list | tuple):
        return enumerate(value)
    if isinstance(value, dict):
        return value.copy().items()
    if isinstance(value, Context | SyncContext | ModuleType | type):
        return ()
    attributes = dict(getattr(value, "__dict__", {}))
    if dataclasses.is_dataclass(value):  # it may have slots
        attributes |= {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return [(name, part) for name, part in attributes.items() if not name.startswith("_")]
