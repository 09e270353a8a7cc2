"""Writes the notes of a value, by comparing it with its plain form."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from datetime import datetime
from enum import Enum
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from actonce.core.errors import told
from actonce.core.values.annotations import is_model, is_named_tuple
from actonce.core.values.exact import notes
from actonce.core.values.exact.classes import ModelClass, model_class
from actonce.core.values.exact.notes import (
    Absent,
    Additions,
    Derived,
    Items,
    Lost,
    Model,
    Named,
    Own,
    Pairs,
    Same,
    TypeNote,
    TypeNotes,
    Zoned,
)
from actonce.core.values.plain_values import is_numpy_scalar, member_order, to_plain
from actonce_crdt import VALUE_DEPTH_MAX, ValueInvalid, pack_value, unpack_value

PLAIN_SCALARS = frozenset({str, int, float, bool, bytes, type(None)})


class _Unstorable(Exception):
    """A part has no exact form. The message says what it is."""


def write_type_notes(value: Any, plain: Any, *, is_input: bool = False) -> TypeNotes:
    """The notes on the models in a value whose unpacked plain form is `plain`.

    Args:
        is_input: the value was made of `plain`, so the two may differ in every part.
    """
    writer = _Writer()
    try:
        root = writer.describe(value, plain, depth=0) if is_input else writer.find_models(value, plain)
    except Exception as error:  # properties are the user's code, and a reader without a type is not affected
        root = Lost(f"its fields cannot be read: {told(error)}")
    outlines = [model.outline for model in writer.classes]
    has_subclass = any(len(outline.lineage) > 1 for outline in outlines)
    return TypeNotes(outlines, root, tuple(writer.mistyped), Additions(has_subclass=has_subclass))


class _Writer:
    def __init__(self) -> None:
        self.classes: dict[ModelClass, int] = {}
        self.mistyped: list[tuple[int, str]] = []
        self._numbers: dict[int, int] = {}
        """By the id of each instance that was described. The value keeps them alive."""
        self._enclosing: set[int] = set()
        """The ids of the instances around the present part."""
        self._count = 0
        self._attributes_open = 0

    def find_models(self, value: Any, plain: Any) -> TypeNote:
        """Outside of models, the reader's annotation alone decides what a part becomes."""
        if type(value) in PLAIN_SCALARS:
            return None
        if isinstance(value, dict):
            items = [self.find_models(one, part) for one, part in zip(value.values(), plain.values(), strict=True)]
            return None if _are_none(items) else Pairs(0, [None] * len(items), items)
        if isinstance(value, list | tuple):
            items = [self.find_models(one, part) for one, part in zip(value, plain, strict=True)]
            return None if _are_none(items) else Items(0, items)
        return self._model(value, plain, depth=0) if is_model(type(value)) and not isinstance(value, Enum) else None

    def describe(self, value: Any, plain: Any, depth: int) -> TypeNote:
        """The note of any part. Raises `_Unstorable`."""
        cls = type(value)
        if cls in PLAIN_SCALARS:
            return None if cls is type(plain) and value == plain else Own(value)
        if depth > VALUE_DEPTH_MAX:
            raise _Unstorable(f"it is nested deeper than {VALUE_DEPTH_MAX} levels")
        if cls in notes.SEQUENCES or is_named_tuple(cls):
            return self._sequence(value, plain, depth + 1)
        if cls in notes.MAPPINGS:
            return self._mapping(value, plain, depth + 1)
        if isinstance(value, Enum) or not is_model(cls) or _is_pydantic_scalar(cls):
            return scalar_note(value, plain)
        if id(value) in (self._numbers if self._attributes_open else self._enclosing):
            return Same(self._numbers[id(value)])
        if type(plain) is dict or (own := _plain_form(value)) == plain:
            return self._model(value, plain, depth)
        return Own(own, self._model(value, own, depth))

    def _sequence(self, value: Any, plain: Any, depth: int) -> TypeNote:
        cls = type(value)
        members = sorted(value, key=lambda one: member_order(_plain_form(one))) if cls in (set, frozenset) else value
        parts = notes.parts_of(plain, len(members))
        items = [self.describe(one, part, depth) for one, part in zip(members, parts, strict=True)]
        if cls is list and parts is plain and _are_none(items):
            return None
        kind = notes.SEQUENCES.index(cls) if cls in notes.SEQUENCES else cls.__name__
        return Items(kind, items, value.maxlen if cls is deque else None)

    def _mapping(self, value: Mapping[Any, Any], plain: Any, depth: int) -> TypeNote:
        pairs = notes.pairs_of(plain, len(value))
        keys = [self.describe(key, pair[0], depth) for key, pair in zip(value, pairs, strict=True)]
        items = [self.describe(one, pair[1], depth) for one, pair in zip(value.values(), pairs, strict=True)]
        is_aligned = type(plain) is dict and len(plain) == len(value)
        if type(value) is dict and is_aligned and _are_none(keys) and _are_none(items):
            return None
        factory = getattr(value, "default_factory", None)
        if factory not in notes.FACTORIES:
            raise _Unstorable("the factory of a defaultdict cannot be stored")
        return Pairs(notes.MAPPINGS.index(type(value)), keys, items, notes.FACTORIES.index(factory))

    def _model(self, instance: Any, plain: Any, depth: int) -> TypeNote:
        model = model_class(type(instance))
        number = self._numbers[id(instance)] = self._count = self._count + 1
        self._enclosing.add(id(instance))
        values = model.field_values(instance)
        given = instance.model_fields_set if model.is_pydantic else model.fields
        fields: list[TypeNote] = []
        for field in model.outline.fields:
            if field.name in values:
                part = notes.part_of(plain, field)
                fields.append(self._field(values[field.name], part, depth, is_set=field.name in given))
                is_stored = type(fields[-1]) not in (Derived, Lost)
                if model.validates and is_stored and not model.accepts(field.name, values[field.name]):
                    self.mistyped.append((number, field.name))
            else:
                fields.append(Absent())
        known = plain if type(plain) is dict else {}
        extras = (instance.__pydantic_extra__ if model.is_pydantic else None) or {}
        note = Model(
            outline=self.classes.setdefault(model, len(self.classes)),
            number=number,
            fields=fields,
            unset=sum(1 << index for index, name in enumerate([*model.fields, *extras]) if name not in given),
            extras={key: self._field(one, known.get(key), depth, is_set=True) for key, one in extras.items()},
            attributes={name: self._attribute(one, depth) for name, one in model.attributes(instance).items()},
        )
        self._enclosing.remove(id(instance))
        return note

    def _field(self, value: Any, plain: Any, depth: int, *, is_set: bool) -> TypeNote:
        try:
            return self.describe(value, plain, depth + 1)
        except _Unstorable as error:  # a serializer may have given it a plain form, and a default can be made again
            return Derived() if plain is not None or not is_set else Lost(str(error))

    def _attribute(self, value: Any, depth: int) -> TypeNote:
        self._attributes_open += 1
        try:
            return self._field(value, None, depth, is_set=False)
        finally:
            self._attributes_open -= 1


def scalar_note(value: Any, plain: Any) -> TypeNote:
    """The note of a part that is neither a container nor a model."""
    cls = type(value)
    note: TypeNote
    if value is msgspec.UNSET:
        return notes.SCALARS.index(cls)
    if is_numpy_scalar(value):
        note = None
    elif isinstance(value, Enum | str | int | float | bytes) or _is_pydantic_scalar(cls):
        note = Named(cls.__name__)
    elif isinstance(value, datetime) and isinstance(value.tzinfo, ZoneInfo) and value.tzinfo.key:
        note = Zoned(value.tzinfo.key, value.fold)
    elif isinstance(value, notes.SCALARS):
        note = next(index for index, kind in enumerate(notes.SCALARS) if isinstance(value, kind))
    else:
        raise _Unstorable(f"a {cls.__name__} cannot be stored")
    own = _plain_form(value)
    return note if type(own) is type(plain) and own == plain else Own(own, note)


def _is_pydantic_scalar(cls: type) -> bool:
    """Such as a URL. An `Iterable` field holds an iterator, which reading would use up."""
    return cls.__module__.startswith("pydantic") and not hasattr(cls, "model_validate") and not hasattr(cls, "__next__")


def _plain_form(value: Any) -> Any:
    try:
        plain = to_plain(value, "value", in_model=True)
        return plain if type(plain) in PLAIN_SCALARS else unpack_value(pack_value(plain))
    except ValueInvalid:
        raise _Unstorable(f"a {type(value).__name__} cannot be stored") from None


def _are_none(found: list[TypeNote]) -> bool:
    return found.count(None) == len(found)
