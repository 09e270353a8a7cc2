"""Shallow copies of all the containers that some objects hold.

Objects of one class at one depth are copied and compared together, by iterators that run in C. So the number of Python
calls depends on the shape of a history of messages, and not on its length. Texts are never read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from itertools import chain, compress, repeat
from operator import is_, ne, not_, or_
from typing import Any

from actonce.features.changes.objects import (
    ABSENT,
    ATOMS,
    COLLECTIONS,
    OBJECTS,
    ROW_STATES,
    Kind,
    attributes_of,
    contents_of,
    is_row,
    kind_of_class,
)
from actonce.features.changes.paths import Node

Admit = Callable[[list[Any], Kind, int], list[Any]]
"""Chooses those to look into, of some objects of one class and kind at one depth. The roots have depth 0."""

_flat = chain.from_iterable


class Layer:
    """Some objects of one class, and a shallow copy of each."""

    def __init__(self, objects: list[Any], kind: Kind) -> None:
        self.objects = objects
        self.kind = kind
        self.copies = self._copy()
        self.values = list(_flat(self._values_of(self.copies)))

    def _copy(self) -> list[Any]:
        return list(map(list if self.kind is Kind.SEQUENCE else dict, contents_of(self.objects, self.kind)))

    def _values_of(self, contents: list[Any]) -> Iterable[Iterable[Any]]:
        return contents if self.kind is Kind.SEQUENCE else map(dict.values, contents)

    def content(self, index: int, copies: list[Any] | None = None) -> Any:
        """The list or dict of one object, as it was."""
        copy = (copies or self.copies)[index]
        return attributes_of(self.objects[index], copy) if self.kind in OBJECTS else copy

    def changed(self) -> Iterator[tuple[Any, Any, Any]]:
        """Each object that holds other things than before, with its old and its new content."""
        old = self.copies
        if self._is_unchanged():
            return
        new = self._copy()
        are_same = map(all, map(map, repeat(is_), self._values_of(old), self._values_of(new)))
        shape: Any = len if self.kind is Kind.SEQUENCE else list
        differs = map(or_, map(not_, are_same), map(ne, map(shape, old), map(shape, new)))
        for index in compress(range(len(old)), differs):
            yield self.objects[index], self.content(index), self.content(index, new)

    def _is_unchanged(self) -> bool:
        now = list(contents_of(self.objects, self.kind))
        if list(map(len, now)) != list(map(len, self.copies)):
            return False
        has_same_keys = self.kind is Kind.SEQUENCE or list(_flat(now)) == list(_flat(self.copies))
        return has_same_keys and all(map(is_, self.values, _flat(self._values_of(now))))

    @cached_property
    def indexes(self) -> dict[int, int]:
        """By the id of an object."""
        return dict(zip(map(id, self.objects), range(len(self.objects)), strict=True))

    @cached_property
    def places(self) -> dict[int, tuple[int, Any]]:
        """The id of a value -> the index of an object that held it, and its key there."""
        sizes = list(map(len, self.copies))
        holders = _flat(map(repeat, range(len(sizes)), sizes))
        keys = _flat(map(range, sizes) if self.kind is Kind.SEQUENCE else self.copies)
        return dict(zip(map(id, self.values), zip(holders, keys, strict=True), strict=True))


class Layers:
    """All that some named objects hold, the outermost first."""

    def __init__(self, roots: Mapping[str, Any], admit: Admit) -> None:
        self.roots = roots
        self.all: list[Layer] = []
        self.seen: dict[int, Any] = {}
        """By id, all but the values of `Kind.VALUE`, whether they were looked into or not."""
        self.classes: set[type] = set()
        """Of those."""
        values = list(roots.values())
        depth = 0
        while values:
            known = len(self.all)
            for objects, kind in self._unseen(values):
                with suppress(Exception):  # a proxy that refuses to be read is like any object that is not looked into
                    self._add(admit(objects, kind, depth), kind)
            values = list(_flat([layer.values for layer in self.all[known:]]))
            depth += 1

    def _unseen(self, values: list[Any]) -> Iterator[tuple[list[Any], Kind]]:
        classes = list(map(type, values))
        for cls in dict.fromkeys(classes):
            if cls in ATOMS or (kind := kind_of_class(cls)) is Kind.VALUE:
                continue
            objects = list(compress(values, map(is_, classes, repeat(cls))))
            fresh = dict(zip(map(id, objects), objects, strict=True))
            for known in (*(fresh.keys() & self.seen.keys()), id(ABSENT)):
                fresh.pop(known, None)
            if fresh:
                self.seen |= fresh
                self.classes.add(cls)
                yield list(fresh.values()), kind

    def _add(self, objects: list[Any], kind: Kind) -> None:
        if not objects:
            return
        layer = Layer(objects, Kind.OBJECT if kind is Kind.CLIENT else kind)
        if kind not in OBJECTS or ROW_STATES.isdisjoint(_flat(layer.copies)):
            self.all.append(layer)
        elif others := [one for one in objects if not is_row(one)]:
            self.all.append(Layer(others, kind))

    def has_changed(self) -> bool:
        """Whether any object holds other things than it did."""
        return any(any(layer.changed()) for layer in self.all)

    def node(self, value: object) -> Node:
        """One of those that were `seen`, with the way to it."""
        for name, root in self.roots.items():
            if root is value:
                return Node(value, Node(self.roots), name)
        layer = next(layer for layer in self.all if id(value) in layer.places)
        index, key = layer.places[id(value)]
        length = len(layer.copies[index]) if layer.kind is Kind.SEQUENCE else None
        return Node(value, self.node(layer.objects[index]), key, length)

    def content(self, value: object) -> Any:
        """The list or dict of an object, as it was; None if it was not looked into."""
        if value is self.roots:
            return value
        return next((one.content(one.indexes[id(value)]) for one in self.all if id(value) in one.indexes), None)


def holding_only_data(objects: list[Any]) -> list[Any]:
    """Those that hold no client, function or other machinery, at any depth."""
    if _hold_only_data(objects):
        return objects
    return [one for one in objects if len(objects) > 1 and _hold_only_data([one])]


def _hold_only_data(objects: list[Any]) -> bool:
    is_data = True

    def admit(found: list[Any], kind: Kind, depth: int) -> list[Any]:
        nonlocal is_data
        is_data &= kind in (*COLLECTIONS, *OBJECTS, Kind.TABLE)
        return found if is_data and kind is not Kind.TABLE else []

    Layers({"objects": objects}, admit)
    return is_data
