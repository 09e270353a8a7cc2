"""Shallow copies of all the containers that some objects hold.

Objects of one class at one depth are copied and compared together, by iterators that run in C. So the number of Python
calls depends on the shape of a history of messages, and not on its length. Texts are never read.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property, reduce
from itertools import accumulate, chain, compress, count, cycle, filterfalse, islice, pairwise, repeat, starmap
from operator import iadd, is_, is_not, ne, not_, or_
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
    kind_of,
    slots_of,
)
from actonce.features.changes.paths import Node

Admit = Callable[[list[Any], Kind, int], list[Any]]
"""Chooses those to look into, of some objects of one class and kind at one depth. The roots have depth 0."""

_flat = chain.from_iterable
_OWN_CONTENT = (list, tuple, dict, set, frozenset)


class Layer:
    """Some objects of one class, and what they held, as flat lists."""

    def __init__(self, objects: list[Any], kind: Kind) -> None:
        self.objects = objects
        self.kind = kind
        self.slots = slots_of(objects) if kind in OBJECTS else {}
        """The name of a slot -> its value in each object. The other lists leave slots out."""
        self.sizes, self.keys, self.values = self._read()

    def _read(self) -> tuple[list[int], list[Any], list[Any]]:
        """In one call of C, so that no other thread comes between the parts. Sequences lack keys, and sets values."""
        objects = self.objects
        contents = objects if type(objects[0]) in _OWN_CONTENT else list(contents_of(objects, self.kind))
        parts: tuple[Iterable[Any], ...]
        if self.kind is Kind.SEQUENCE:
            parts = ([map(len, contents)], (), contents)
        elif self.kind is Kind.SET:
            parts = ([map(len, contents)], contents, ())
        else:
            parts = ([map(len, contents)], contents, map(dict.values, contents))
        # Each part is joined into a new list by `+=`, which copies a list or a dict without making an iterator for it.
        new_lists: tuple[list[Any], ...] = ([], [], [])
        sizes, keys, values = map(reduce, repeat(iadd), parts, new_lists, strict=False)
        return sizes, keys, values

    def has_changed(self) -> bool:
        """Whether any object holds other things than it did. An equal value is another thing, as `True` is to 1."""
        sizes, keys, values = self._read()
        if sizes != self.sizes or keys != self.keys or not all(map(is_, values, self.values, strict=False)):
            return True
        return bool(self.slots) and any(self._differing_slots(slots_of(self.objects)))

    def _differing_slots(self, new: dict[str, list[Any]]) -> Iterator[bool]:
        """For each slot in turn, whether each object has another value in it."""
        return _flat(map(map, repeat(is_not), self.slots.values(), new.values()))

    def changed(self) -> Iterator[tuple[Any, Any, Any]]:
        """Each such object, with its old and its new content."""
        new = Layer(self.objects, self.kind)
        are_same = map(all, map(map, repeat(is_), self._split(self.values), new._split(new.values)))
        shapes = (zip(one.sizes, one._split(one.keys), strict=True) for one in (self, new))
        indexes = set(compress(count(), map(or_, map(not_, are_same), map(ne, *shapes, strict=False), strict=False)))
        indexes.update(compress(cycle(range(len(self.objects))), self._differing_slots(new.slots)))
        for index in sorted(indexes):
            yield self.objects[index], self.content(index), new.content(index)

    @cached_property
    def _slices(self) -> list[slice]:
        return list(starmap(slice, pairwise(accumulate(self.sizes, initial=0))))

    def _split(self, items: list[Any]) -> Iterable[list[Any]]:
        return map(items.__getitem__, self._slices)

    def content(self, index: int) -> Any:
        """The list or dict of one object, as it was."""
        keys = self.keys[self._slices[index]]
        values = self.values[self._slices[index]]
        if self.kind is Kind.SEQUENCE:
            return values
        if self.kind is Kind.SET:
            return dict.fromkeys(keys)
        content = {name: column[index] for name, column in self.slots.items()}
        content.update(zip(keys, values, strict=True))
        return attributes_of(self.objects[index], content) if self.kind in OBJECTS else content

    @cached_property
    def indexes(self) -> dict[int, int]:
        """By the id of an object."""
        return dict(zip(map(id, self.objects), count()))

    @cached_property
    def places(self) -> dict[int, tuple[int, Any]]:
        """The id of a value -> the index of an object that held it, and its key there."""
        places: dict[int, tuple[int, Any]] = {}
        for name, column in self.slots.items():
            places.update(zip(map(id, column), zip(count(), repeat(name)), strict=False))
        holders = _flat(map(repeat, count(), self.sizes))
        keys = _flat(map(range, self.sizes)) if self.kind is Kind.SEQUENCE else self.keys
        places.update(zip(map(id, self.values), zip(holders, keys, strict=True), strict=False))
        return places


class Layers:
    """All that some named objects hold, the outermost first."""

    def __init__(self, roots: Mapping[str, Any], admit: Admit) -> None:
        self.roots = roots
        self.all: list[Layer] = []
        self.seen: dict[int, Any] = {}
        """By id, all but the values of `Kind.VALUE`, whether they were looked into or not."""
        self.classes: set[type] = set()
        """The classes of the objects in `seen`."""
        values = list(roots.values())
        depth = 0
        while values:
            by_class: defaultdict[type, list[Any]] = defaultdict(list)
            classes = set(map(type, values))
            if classes <= ATOMS:
                break
            if len(classes) == 1:  # as in a list of messages, which then needs no Python code for each item
                by_class[classes.pop()] = values
            else:
                for value in values:
                    if (cls := type(value)) not in ATOMS:
                        by_class[cls].append(value)
            inner: list[Any] = []
            for objects in by_class.values():
                if (kind := kind_of(objects[0])) is not Kind.VALUE:
                    inner += self._add(objects, kind, depth, admit)
            values = inner
            depth += 1

    def _add(self, objects: list[Any], kind: Kind, depth: int, admit: Admit) -> Iterable[Any]:
        """Returns the values in those that were not seen before."""
        self.classes.add(type(objects[0]))
        fresh = self._see(objects)
        try:
            objects = admit(fresh, kind, depth) if fresh else []
            layer = Layer(objects, Kind.OBJECT if kind is Kind.CLIENT else kind) if objects else None
            if layer is not None and kind in OBJECTS and not ROW_STATES.isdisjoint(chain(layer.slots, layer.keys)):
                objects = list(filterfalse(is_row, objects))
                layer = Layer(objects, kind) if objects else None
        except Exception:  # a proxy that refuses to be read is like any object that is not looked into
            return []
        if layer is None:
            return []
        self.all.append(layer)
        return chain(*layer.slots.values(), layer.values)

    def _see(self, objects: list[Any]) -> list[Any]:
        """Add objects to `seen`. Returns those that are new, each once."""
        known = len(self.seen)
        self.seen.update(zip(map(id, objects), objects, strict=True))
        self.seen.pop(id(ABSENT), None)
        return list(islice(reversed(self.seen.values()), len(self.seen) - known))[::-1]

    def has_changed(self) -> bool:
        """Whether any object holds other things than it did."""
        return any(map(Layer.has_changed, self.all))

    def node(self, value: object) -> Node:
        """One of those that were `seen`, with the way to it."""
        for name, root in self.roots.items():
            if root is value:
                return Node(value, Node(self.roots), name)
        layer = next(layer for layer in self.all if id(value) in layer.places)
        index, key = layer.places[id(value)]
        length = layer.sizes[index] if layer.kind is Kind.SEQUENCE else None
        return Node(value, self.node(layer.objects[index]), key, length)

    def content(self, value: object) -> Any:
        """The list or dict of an object, as it was; None if it was not looked into."""
        if value is self.roots:
            return value
        return next((one.content(one.indexes[id(value)]) for one in self.all if id(value) in one.indexes), None)


def holding_only_data(objects: list[Any], *, depth_max: float = math.inf) -> list[Any]:
    """Those that hold no client, function or other machinery. Their own attributes have depth 1."""
    if _hold_only_data(objects, depth_max):
        return objects
    return [one for one in objects if len(objects) > 1 and _hold_only_data([one], depth_max)]


def _hold_only_data(objects: list[Any], depth_max: float) -> bool:
    is_data = True

    def admit(found: list[Any], kind: Kind, depth: int) -> list[Any]:
        nonlocal is_data
        is_data &= kind in (*COLLECTIONS, *OBJECTS, Kind.TABLE)
        return found if is_data and depth <= depth_max and kind is not Kind.TABLE else []

    Layers({"objects": objects}, admit)
    return is_data
