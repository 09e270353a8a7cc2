"""Digests of the data in a call, and in the arguments of an asyncio task.

A digest must be equal on every replica, so it covers only data. Any other object, such as an HTTP client, is left
out. So are lists and dicts that a closure holds, since these are usually shared and change as the handler runs.

Each has a *legacy* twin, which also covers the names of classes and functions. Earlier releases recorded that one.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum, auto
from functools import partial
from hashlib import blake2b
from itertools import islice
from pathlib import PurePath
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple
from uuid import UUID

from actonce.features.steps.contents import word_digests

DEPTH_MAX = 12
VALUES_MAX = 20_000
"""Values that one digest covers, which bounds its cost. The rest are left out."""
VALUES_KEPT = 64

SCALARS = (str, bytes, int, float, UUID, Decimal, date, time, timedelta, PurePath)

renames: dict[str, Callable[[str], str]] = {}
"""Module -> the name that legacy digests hold in place of the qualified name of each of its classes and functions."""


class _Reach(Enum):
    """Which containers a digest looks into."""

    ARGUMENT = auto()
    """All, and models."""
    BRANCH = auto()
    """Tuples and dicts. Frameworks pass lists and models whose ids and times differ in every attempt."""
    CAPTURED = auto()
    """Tuples."""


@dataclasses.dataclass(frozen=True, slots=True)
class Identity:
    """What a call is made of."""

    digest: bytes
    """Empty if it has no data."""
    legacy: str
    values: tuple[object, ...]
    """Its first texts and numbers; without any, those of its objects, as in `customer.notify`."""
    opaque: tuple[object, ...]
    """The objects that the digest does not cover."""
    surroundings: bytes = b""
    """A digest of the first data in those, as in `lambda: draft(row["id"])`. Unchanged code may vary it."""
    surrounding_words: bytes = b""
    """The `word_digests` of that data, and of the attributes of its objects."""

    def is_interchangeable(self, other: Identity) -> bool:
        """Whether two calls with equal digests are certainly the same call."""
        return all(mine is theirs for mine, theirs in zip(self.opaque, other.opaque, strict=False))


class Branch(NamedTuple):
    """The digests of the code that makes an operation."""

    digest: str
    legacy: str


MAIN_BRANCH = Branch("", "")
THREAD_BRANCH = Branch("thread", "thread")


def of_call(fn: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Identity:
    """The identity of `fn(*args, **kwargs)`."""
    digest = _Digest()
    digest.add((fn, args, kwargs), _Reach.ARGUMENT)
    attributes = tuple(islice(_attributes(digest.opaque), VALUES_KEPT))
    contents = tuple(_first_data(one for one in digest.opaque if type(one) in (dict, list)))
    around = contents if digest.values else (*attributes, *contents)
    values = tuple(digest.values) or attributes
    words = word_digests((*contents, *attributes)) if contents or attributes else b""
    surroundings = of_value(around) if around else b""
    return Identity(digest.data(), digest.text(), values, tuple(digest.opaque), surroundings, words)


def of_value(value: object) -> bytes:
    """The digest of the data in a value."""
    digest = _Digest()
    digest.add(value, _Reach.ARGUMENT)
    return digest.data()


def of_items(items: Sequence[object]) -> bytes:
    """A digest of the current items of some loops; empty for none. A function or a class counts by its name."""
    if not items:
        return b""
    objects = [one for one in items if not isinstance(one, (*SCALARS, dict, list, tuple))]
    names = [(one if isinstance(one, FunctionType | MethodType | type) else type(one)).__name__ for one in objects]
    return of_value((*_first_data(items), *names, *islice(_attributes(objects), VALUES_KEPT)))


def of_coroutine(coroutine: object) -> Branch:
    """The digests of an asyncio task, from the plain arguments of its coroutine."""
    frame = getattr(coroutine, "cr_frame", None)
    if frame is None:
        return THREAD_BRANCH
    code = frame.f_code
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    values = frame.f_locals
    digest = _Digest()
    name = _recorded_name(frame.f_globals.get("__name__"), code.co_qualname)
    digest.add((name, *map(values.get, names)), _Reach.BRANCH)
    digest.add(tuple(map(values.get, code.co_freevars)), _Reach.CAPTURED)
    return Branch(digest.data(skip=1).hex() or "task", digest.text())  # without the name


def of_plain_arguments(args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str:
    """The legacy digest of a thread, of which nothing else is known."""
    digest = _Digest()
    digest.add((args, kwargs), _Reach.BRANCH)
    return digest.text()


class _Digest:
    def __init__(self) -> None:
        self._all: list[bytes] = []
        self._data: list[bytes] = []
        self.values: list[object] = []
        self._left = VALUES_MAX
        self._functions: set[FunctionType] = set()
        self.opaque: list[object] = []

    def text(self) -> str:
        return blake2b(b"".join(self._all), digest_size=12).hexdigest()

    def data(self, *, skip: int = 0) -> bytes:
        joined = b"".join(self._data[skip:])
        return blake2b(joined, digest_size=8).digest() if joined else b""

    def add(self, value: object, reach: _Reach, depth: int = 0) -> None:
        self._left -= 1
        if value is None:
            self._write("None")
            if reach is not _Reach.CAPTURED:
                self._data.append(self._all[-1])
        elif isinstance(value, Enum):
            self._write(f"{type(value).__qualname__}.{value.name}")
            self._data.append(f"{value.name} ".encode())
        elif isinstance(value, SCALARS):
            self._write(hex(value) if isinstance(value, int) else value)
            self._data.append(self._all[-1])
            if len(self.values) < VALUES_KEPT and not isinstance(value, bytes):
                self.values.append(value if type(value) in (int, float, bool) else str(value))
        elif depth < DEPTH_MAX and self._left > 0 and (parts := self._parts(value, reach)) is not None:
            self._write(f"{type(value).__qualname__}(")
            for part, its_reach in parts:
                self.add(part, its_reach, depth + 1)
            self._write(")")
        else:
            self._write(_name_of(type(value)))
            self.opaque.append(value)

    def _parts(self, value: Any, reach: _Reach) -> Iterable[tuple[object, _Reach]] | None:
        """What a container, a model or a callable consists of; None for anything else."""
        if isinstance(value, tuple):
            return ((item, reach) for item in value)
        if isinstance(value, dict) and reach is not _Reach.CAPTURED:
            return ((item, reach) for item in sorted(value.copy().items(), key=lambda item: _sort_key(item[0])))
        if reach is _Reach.BRANCH:
            return None
        if callable(value) and (parts := self._parts_of_callable(value, reach)) is not None:
            return parts
        if reach is _Reach.CAPTURED:
            return None
        if isinstance(value, list):
            return ((item, reach) for item in value.copy())
        if isinstance(value, set | frozenset):
            return ((item, reach) for item in sorted(value, key=_sort_key))
        names = field_names(value)
        return None if names is None else ((getattr(value, name, None), reach) for name in names)

    def _parts_of_callable(self, value: Any, reach: _Reach) -> list[tuple[object, _Reach]] | None:
        if isinstance(value, partial):
            return [(value.func, reach), (value.args, reach), (tuple(sorted(value.keywords.items())), reach)]
        if isinstance(value, MethodType):
            return [(value.__func__, reach), (value.__self__, _Reach.CAPTURED)]
        if isinstance(value, FunctionType):
            self._write(_name_of(value))
            if value.__name__ == "<lambda>":
                self._write(value.__code__.co_names)
            self.opaque.append(value.__code__)
            if value in self._functions:  # closures may hold each other
                return []
            self._functions.add(value)
            return [((value.__defaults__, *captured(value)), _Reach.CAPTURED)]
        if not isinstance(getattr(value, "__qualname__", None), str):
            return None
        self._write(_name_of(value))
        owner = getattr(value, "__self__", None)  # of a built-in method
        return [(owner, _Reach.CAPTURED)]

    def _write(self, value: object) -> None:
        data = value if isinstance(value, bytes) else str(value).encode(errors="surrogatepass")
        self._all.append(f"{type(value).__name__} {len(data)} ".encode() + data)


def _attributes(objects: Iterable[object]) -> Iterable[object]:
    for one in (one for one in objects if not isinstance(one, (ModuleType, CodeType))):
        with suppress(Exception):  # a proxy may refuse any attribute
            names = field_names(one)
            found = {name: getattr(one, name, None) for name in names} if names else getattr(one, "__dict__", {})
            yield from (value for name, value in dict(found).items() if name[0] != "_" and type(value) in (str, int))


def _first_data(containers: Iterable[object]) -> Iterator[object]:
    """Sizes and scalars, the outermost first. A closure may hold a container of any size."""
    pending = deque(containers)
    for _ in range(VALUES_KEPT):
        if not pending:
            return
        value = pending.popleft()
        if isinstance(value, dict | list | tuple):
            yield len(value)
            pending += list(islice(value.values() if isinstance(value, dict) else value, VALUES_KEPT))
        elif isinstance(value, (*SCALARS, Enum)):
            yield value


def _name_of(value: Any) -> str:
    return _recorded_name(getattr(value, "__module__", None), value.__qualname__)


def _recorded_name(module: object, name: str) -> str:
    rename = renames.get(module) if isinstance(module, str) else None
    return name if rename is None else rename(name)


def captured(function: FunctionType) -> list[object]:
    """The values in its closure."""
    values = []
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # not assigned yet
            values.append(cell.cell_contents)
    return values


def field_names(value: Any) -> Iterable[str] | None:
    """The fields of a dataclass, a pydantic model or a msgspec struct."""
    cls = type(value)
    if dataclasses.is_dataclass(cls):
        return [field.name for field in dataclasses.fields(cls)]
    names: Iterable[str] | None = getattr(cls, "__struct_fields__", None) or getattr(cls, "model_fields", None)
    return names if isinstance(names, tuple | dict) else None


def _sort_key(value: object) -> str:
    return str(value) if isinstance(value, (*SCALARS, tuple, Enum)) else type(value).__qualname__
