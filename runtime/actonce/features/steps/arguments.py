"""What a step's function changes in its arguments, so that a rerun which skips the function can change it too. Pure.

It covers lists, dicts, sets, deques, the public fields of dataclasses and models, and objects of the app's own classes.
An object that outlives the run, such as a cache, is left alone: nothing is recorded of what a global variable holds,
and a change is made again only where the rerun has what the first run had.
"""

from __future__ import annotations

import inspect
import sys
import sysconfig
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import cache, partial
from operator import is_
from types import MethodType, ModuleType
from typing import Any, NamedTuple, Protocol

from actonce.features.steps.identity import VALUES_MAX, captured, field_names, of_value
from actonce_crdt import ValueInvalid, pack_value, unpack_value

BYTES_MAX = 96 * 1024
_ATOMS = frozenset((str, int, float, bool, bytes, type(None)))
_LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
_SELF = "self"
_ABSENT = object()


class Changes(Protocol):
    """Watches the objects that one call may change. See `Arguments`."""

    def __bool__(self) -> bool: ...

    def changes(self) -> bytes: ...

    def restore(self, packed: bytes, *, has_moved: bool) -> bool: ...


effect_changes: ContextVar[Callable[[Iterable[object]], Changes] | None] = ContextVar("actonce_changes", default=None)
"""Set by an adapter inside a step. It gets the arguments of an effect there, and watches the state of the agent run."""


class _Change(NamedTuple):
    path: str
    key: Any
    """The key or field; for a list, the index from which it was replaced."""
    before: bytes | int
    """The digest of the value; for a list or set, its length, since its items may hold the time."""
    after: bytes
    value: list[Any] | None
    """The new items, or the one new value, or none if it was deleted. None if that cannot be stored."""
    moved: Sequence[Any] = ()
    """The index and the former path of each new item that was in the arguments before, and stays the same object."""


class Arguments:
    """A shallow copy of every container in the arguments of one call."""

    def __init__(
        self, fn: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any], handler: Callable[..., Any]
    ) -> None:
        self._handler = inspect.unwrap(handler)
        while isinstance(fn, partial):
            args = (*fn.args, *args)
            kwargs = {**fn.keywords, **kwargs}
            fn = fn.func
        self._fn = fn
        owner = [(_SELF, fn.__self__)] if isinstance(fn, MethodType) else []
        roots = [(str(name), one) for name, one in (*owner, *enumerate(args), *kwargs.items()) if _has_parts(one)]
        self._copies = _copies_of(roots, skip=set(map(id, self._shared()))) if roots else {}

    def _shared(self) -> list[object]:
        """The variables that the handler and the function see, and that outlive the run."""
        modules = (getattr(one, "__globals__", {}).copy() for one in (self._handler, self._fn))
        variables = [one for names in modules for name, one in names.items() if not name.startswith("__")]
        closure = captured(self._handler) if inspect.isfunction(self._handler) else []
        return [*variables, *closure, getattr(self._handler, "__self__", None)]

    def __bool__(self) -> bool:
        return bool(self._copies)

    def changes(self) -> bytes:
        """What has changed since the copy; empty for nothing."""
        found = [one for path, (value, old) in self._copies.items() for one in _changes(path, value, old)]
        if found:
            shared = {id(value) for value, _ in _copies_of(enumerate(self._shared()), skip=set()).values()}
            found = [one for one in found if id(self._copies[one.path][0]) not in shared]
        if not found:
            return b""
        paths = {id(value): path for path, (value, _) in self._copies.items()}
        found = [_for_storage(one, paths) for one in found]
        packed = pack_value([list(one) for one in found])
        return packed if len(packed) <= BYTES_MAX else pack_value([list(found[0]._replace(value=None, moved=[]))])

    def changed_by(self, packed: bytes) -> list[object]:
        """The containers that these `changes` are in."""
        return [self._copies[path][0] for path, *_ in unpack_value(packed) if path in self._copies]

    def holds_any(self, containers: Iterable[object]) -> bool:
        """Whether one of these very objects is among the arguments."""
        return not set(map(id, containers)).isdisjoint(id(value) for value, _ in self._copies.values())

    def restore(self, packed: bytes, *, has_moved: bool) -> bool:
        """Make these `changes` again. False if one is lost: it could not be stored, or no longer applies.

        Args:
            has_moved: see `Operation.has_moved`. That explains another state of `self` better than other tasks do.
        """
        for change in map(_Change._make, unpack_value(packed)):
            value, old = self._copies.get(change.path, (None, None))
            if old is None or _part(value, change.key) == change.after:
                continue
            states = [_state(old, change.key), _state(_content(value), change.key)]  # parallel steps may share it
            if not _lies_between(change.before, *states):
                if change.path.startswith(_SELF) and not has_moved:  # a service that other tasks use too
                    continue
                return False
            if change.value is None or any(path not in self._copies for _, path in change.moved):
                return False
            for index, path in change.moved:
                change.value[index] = self._copies[path][0]
            _apply(value, change.key, change.value)
        return True


def _lies_between(state: Any, first: Any, last: Any) -> bool:
    is_length = all(isinstance(one, int) for one in (state, first, last))
    return state in (first, last) or (is_length and first < state < last)


def _has_parts(value: object) -> bool:
    return type(value) not in _ATOMS


def _copies_of(roots: Iterable[tuple[object, Any]], *, skip: set[int]) -> dict[str, tuple[Any, Any]]:
    """Path -> a container and its content, the outermost first."""
    copies: dict[str, tuple[Any, Any]] = {}
    pending = deque(roots)
    while pending and len(copies) < VALUES_MAX:
        path, value = pending.popleft()
        if id(value) not in skip and (content := _content(value)) is not None:
            skip.add(id(value))
            copies[str(path)] = (value, content)
            items = content.items() if isinstance(content, dict) else enumerate(content)
            pending += [(f"{path}/{key!a}", one) for key, one in items if _has_parts(one)]
    return copies


@cache
def is_of_app(module: str) -> bool:
    """The state of a library's objects, such as clients, is no result of a step."""
    package = module.partition(".")[0]
    if package in sys.stdlib_module_names or package.startswith("actonce"):
        return False
    file = str(getattr(sys.modules.get(module), "__file__", ""))
    return not file.startswith(_LIBRARIES) and not any(name in file for name in ("site-packages", "dist-packages"))


def _content(value: Any) -> list[Any] | dict[Any, Any] | None:
    if isinstance(value, dict):
        return dict(value)
    if isinstance(value, list | tuple | set | deque):
        return list(value)
    if isinstance(value, ModuleType) and is_of_app(value.__name__):
        return {name: one for name, one in vars(value).copy().items() if not name.startswith("__")}
    module = str(type(value).__module__)
    names = None if module.startswith("actonce") else field_names(value)
    if names is None and is_of_app(module):
        return dict(getattr(value, "__dict__", {}))
    return None if names is None else {name: getattr(value, name, None) for name in names if name[0] != "_"}


def _changes(path: str, value: Any, old: Any) -> Iterator[_Change]:
    new: Any = _content(value)
    if isinstance(old, dict):
        for key in old | new:
            if old.get(key, _ABSENT) is not new.get(key, _ABSENT):
                items = [new[key]] if key in new else []
                if items and not isinstance(value, dict) and _is_client(new[key]):
                    continue
                if _storable([key]) is None:
                    yield _Change(path, None, _state(old, None), _part(value, None), None)
                else:
                    yield _Change(path, key, _state(old, key), _digest(new, key), items)
    elif len(old) != len(new) or not all(map(is_, old, new)):
        start = [*map(is_, old, new), False].index(False) if isinstance(value, list) else None
        yield _Change(path, start, len(old), _part(value, start), new[start:])


def _is_client(value: object) -> bool:
    """Whether it is no data, as a connection that is opened at its first use."""
    return _content(value) is None and not of_value(value)


def _state(content: Any, key: Any) -> bytes | int:
    return _digest(content, key) if isinstance(content, dict) and key is not None else len(content)


def _digest(content: Any, key: Any) -> bytes:
    return of_value([key in content, type(content.get(key)).__name__, content.get(key)])


def _part(value: Any, key: Any) -> bytes:
    if key is None:
        return of_value(list(value) if isinstance(value, deque) else value)
    if isinstance(value, list):
        return of_value([len(value), value[key:]])
    return _digest(value if isinstance(value, dict) else _content(value), key)


def _for_storage(change: _Change, paths: Mapping[int, str]) -> _Change:
    """A copy must not stand in for an object that the handler may also hold elsewhere."""
    items = change.value or []
    moved = [[index, paths[id(one)]] for index, one in enumerate(items) if id(one) in paths]
    copied = [None if id(one) in paths else one for one in items]
    has_old_part = any(id(one) in paths for one, _ in _copies_of(enumerate(copied), skip=set()).values())
    return change._replace(value=None if has_old_part or change.value is None else _storable(copied), moved=moved)


def _storable(items: list[Any]) -> list[Any] | None:
    with suppress(ValueInvalid, ValueError):
        if (copy := unpack_value(pack_value(items))) == items and _has_types_of(copy, items):
            return items
    return None


def _has_types_of(copy: Any, value: Any) -> bool:
    """A `Counter` equals a dict, and a `StrEnum` a text."""
    if type(copy) is not type(value):
        return False
    if isinstance(value, dict):
        return all(_has_types_of(copy[key], item) for key, item in value.items())
    return not isinstance(value, list) or all(map(_has_types_of, copy, value))


def _apply(value: Any, key: Any, items: list[Any]) -> None:
    if isinstance(value, list):
        value[key:] = items
    elif isinstance(value, deque):
        value.clear()
        value.extend(items)
    elif isinstance(value, set):
        value.clear()
        value.update(items)
    elif not isinstance(value, dict):
        setattr(value, key, items[0])
    elif items:
        value[key] = items[0]
    else:
        value.pop(key, None)
