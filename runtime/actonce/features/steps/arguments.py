"""What a step's function changes in its arguments, so that a rerun which skips the function can change it too. Pure.

It covers lists, dicts, sets, and the public fields of dataclasses and models. A change is made again only where the
rerun has what the first run had: an object that outlives the run, such as a cache, has moved on and is left alone.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from operator import is_
from typing import Any, NamedTuple

from actonce.features.steps.identity import VALUES_MAX, field_names, of_value
from actonce_crdt import ValueInvalid, pack_value, unpack_value

BYTES_MAX = 96 * 1024
_ATOMS = frozenset((str, int, float, bool, bytes, type(None)))
_ABSENT = object()


class _Change(NamedTuple):
    path: str
    key: Any
    """The key or field; for a list, the index from which it was replaced."""
    before: bytes | int
    """The digest of the value; for a list or set, its length, since its items may hold the time."""
    after: bytes
    value: list[Any] | None
    """The new items, or the one new value, or none if it was deleted. None if that cannot be stored."""


class Arguments:
    """A shallow copy of every container in the arguments of one call."""

    def __init__(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> None:
        self._copies: dict[str, tuple[Any, Any]] = {}
        seen: set[int] = set()
        pending = [(str(name), one) for name, one in (*enumerate(args), *kwargs.items()) if type(one) not in _ATOMS]
        while pending and len(seen) < VALUES_MAX:
            path, value = pending.pop()
            if id(value) not in seen and (content := _content(value)) is not None:
                seen.add(id(value))
                self._copies[path] = (value, content)
                items = content.items() if isinstance(content, dict) else enumerate(content)
                pending += [(f"{path}/{key!a}", one) for key, one in items if type(one) not in _ATOMS]

    def __bool__(self) -> bool:
        return bool(self._copies)

    def changes(self) -> bytes:
        """What has changed since the copy; empty for nothing."""
        found = [one for path, (value, old) in self._copies.items() for one in _changes(path, value, old)]
        if not found:
            return b""
        packed = pack_value([list(one) for one in found])
        return packed if len(packed) <= BYTES_MAX else pack_value([list(found[0]._replace(value=None))])

    def restore(self, packed: bytes) -> bool:
        """Make these `changes` again. False if one is lost, because it could not be stored."""
        for change in map(_Change._make, unpack_value(packed)):
            value, old = self._copies.get(change.path, (None, None))
            if old is None or _state(old, change.key) != change.before or _part(value, change.key) == change.after:
                continue
            if change.value is None:
                return False
            _apply(value, change.key, change.value)
        return True


def _content(value: Any) -> list[Any] | dict[Any, Any] | None:
    if isinstance(value, dict):
        return dict(value)
    if isinstance(value, list | tuple | set):
        return list(value)
    names = field_names(value)
    return None if names is None else {name: getattr(value, name, None) for name in names if name[0] != "_"}


def _changes(path: str, value: Any, old: Any) -> Iterator[_Change]:
    new: Any = _content(value)
    if isinstance(old, dict):
        for key in old | new:
            if old.get(key, _ABSENT) is not new.get(key, _ABSENT):
                stored = _storable([new[key]] if key in new else [])
                if _storable([key]) is None:
                    yield _Change(path, None, _state(old, None), _part(value, None), None)
                else:
                    yield _Change(path, key, _state(old, key), _digest(new, key), stored)
    elif len(old) != len(new) or not all(map(is_, old, new)):
        start = [*map(is_, old, new), False].index(False) if isinstance(value, list) else None
        yield _Change(path, start, len(old), _part(value, start), _storable(new[start:]))


def _state(content: Any, key: Any) -> bytes | int:
    return _digest(content, key) if isinstance(content, dict) and key is not None else len(content)


def _digest(content: Any, key: Any) -> bytes:
    return of_value([key in content, type(content.get(key)).__name__, content.get(key)])


def _part(value: Any, key: Any) -> bytes:
    if key is None:
        return of_value(value)
    if isinstance(value, list):
        return of_value([len(value), value[key:]])
    return _digest(value if isinstance(value, dict) else _content(value), key)


def _storable(items: list[Any]) -> list[Any] | None:
    with suppress(ValueInvalid, ValueError):
        if unpack_value(pack_value(items)) == items:
            return items
    return None


def _apply(value: Any, key: Any, items: list[Any]) -> None:
    if isinstance(value, list):
        value[key:] = items
    elif isinstance(value, set):
        value.clear()
        value.update(items)
    elif not isinstance(value, dict):
        setattr(value, key, items[0])
    elif items:
        value[key] = items[0]
    else:
        value.pop(key, None)
