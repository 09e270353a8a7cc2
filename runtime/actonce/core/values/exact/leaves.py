"""Notes on the parts of a value whose plain form does not equal them, such as the Decimal in `{"euros": Decimal(12)}`.

These *leaves* need no class of the user's, so they come back equal even if the reader has no annotation. The notes
follow the plain form, in which a model is a dict, and tell nothing that it leaves out.

An enum member is the exception. Only an annotation can give its class, so without one the member is refused.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from datetime import datetime
from enum import Enum
from typing import Any, get_args

from actonce.core.values.annotations import field_types, is_model, is_named_tuple, is_typed_dict
from actonce.core.values.exact import notes
from actonce.core.values.exact.classes import model_class
from actonce.core.values.exact.notes import Items, Named, Own, Pairs, TypeNote, Zoned
from actonce.core.values.exact.recognition import class_named, options_of, origin_of
from actonce.core.values.exact.scalars import in_zone, instance_of, read_scalar
from actonce.core.values.exact.writing import PLAIN_SCALARS, scalar_note
from actonce.core.values.plain_values import member_order, to_plain
from actonce.core.values.restoring import MAPPINGS, SEQUENCES, Misfit, build, conforms, item_type
from actonce_crdt import ValueInvalid
from actonce_crdt.values import field_path

_LIST = notes.SEQUENCES.index(list)
_SETS = (notes.SEQUENCES.index(set), notes.SEQUENCES.index(frozenset))


class EnumNeedsType(Misfit):
    """The value holds a member of an enum that the reader's annotation does not name."""


def find_leaves(value: Any, plain: Any) -> TypeNote:
    """The note of a value whose unpacked plain form is `plain`. None if it has no leaves."""
    if type(value) in PLAIN_SCALARS:
        return None
    if isinstance(value, Enum):
        return None if value == plain else Named(type(value).__name__)  # a member of a `StrEnum` equals its text
    if is_model(type(value)):
        return _find_in_model(value, plain)
    if isinstance(value, Mapping):
        return _find_in_mapping(value, plain)
    if isinstance(value, list | tuple | deque | set | frozenset):
        return _find_in_collection(value, plain)
    note = scalar_note(value, plain) if isinstance(value, notes.SCALARS) else None
    return None if isinstance(note, Own) else note  # a model's serializer has chosen another form


def _find_in_model(instance: Any, plain: Any) -> TypeNote:
    model = model_class(type(instance))
    if any(field.alias == notes.ROOT for field in model.outline.fields):
        return find_leaves(instance.root, plain)
    values = model.field_values(instance)
    if type(plain) is list:  # a struct that is `array_like`, whose tag comes before its fields
        tags = [None] * (len(plain) - len(values))
        return _find_in_collection([*tags, *values.values()], plain)
    if type(plain) is not dict:
        return None
    by_key = model.values_by_key(instance)
    return _find_in_mapping({key: by_key.get(key) for key in plain}, plain)


def _find_in_mapping(value: Mapping[Any, Any], plain: Any) -> TypeNote:
    if type(plain) is not dict or len(plain) != len(value):
        return None
    keys = [Own(key) if type(key) is float else find_leaves(key, name) for key, name in zip(value, plain, strict=True)]
    items = [find_leaves(item, part) for item, part in zip(value.values(), plain.values(), strict=True)]
    return None if all(note is None for note in (*keys, *items)) else Pairs(0, keys, items)


def _find_in_collection(value: Any, plain: Any) -> TypeNote:
    if type(plain) is not list or len(plain) != len(value):
        return None
    kind = _LIST
    members = value
    if isinstance(value, set | frozenset):
        try:
            members = sorted(value, key=lambda member: member_order(to_plain(member, "value", in_model=True)))
        except ValueInvalid:  # only a model's serializer can store them
            return None
        if all(type(part) in PLAIN_SCALARS for part in plain):  # the plain form of a tuple cannot be in a set
            kind = notes.SEQUENCES.index(set if isinstance(value, set) else frozenset)
    items = [find_leaves(member, part) for member, part in zip(members, plain, strict=True)]
    return None if kind == _LIST and all(note is None for note in items) else Items(kind, items)


class LeafReader:
    """Puts the leaves back into a value, of which an annotation may already have converted some parts."""

    def __init__(self, *, is_trusted: bool) -> None:
        self._is_trusted = is_trusted

    def read(self, note: TypeNote, value: Any, plain: Any, annotations: list[Any], path: str) -> Any:
        """Return `value`, which was read from `plain`, with its leaves. `annotations` are those that it may have.

        Raises:
            EnumNeedsType: as its name says.
        """
        if note is None:
            return value
        options = options_of(annotations)
        if isinstance(note, Pairs) and isinstance(value, dict):
            return self._read_mapping(note, value, plain, options, path)
        if isinstance(note, Pairs) and is_model(type(value)):
            return self._read_instance(note, value, plain, path)
        if isinstance(note, Items) and isinstance(value, list | tuple):
            return self._read_sequence(note, value, plain, options, path)
        is_still_plain = type(value) is type(plain) and value == plain
        return self._read_leaf(note, plain, options, path) if is_still_plain else value

    def _read_leaf(self, note: TypeNote, plain: Any, options: list[Any], path: str) -> Any:
        match note:
            case Named():
                return _read_member(note.name, plain, options, path)
            case Zoned():
                leaf = build(plain, datetime, path)
                leaf = in_zone(leaf, note) if self._is_trusted else leaf
            case int():
                leaf = read_scalar(notes.SCALARS[note], plain, path)
            case Own(plain=float()):
                leaf = note.plain
            case _:
                return plain
        return plain if _asks_for_plain(options, plain, leaf) else leaf

    def _read_sequence(self, note: Items, value: Any, plain: Any, options: list[Any], path: str) -> Any:
        if len(value) != len(note.items):  # a validator has changed it
            return value
        sequences = [one for one in options if origin_of(one) in SEQUENCES or is_named_tuple(origin_of(one))]
        items = [
            self.read(one, item, part, [item_type(sequence, at) for sequence in sequences], f"{path}[{at}]")
            for at, (one, item, part) in enumerate(zip(note.items, value, plain, strict=True))
        ]
        if isinstance(value, tuple):
            return tuple.__new__(type(value), items)
        if note.kind in _SETS:
            members = notes.SEQUENCES[int(note.kind)](items)
            return items if _asks_for_plain(options, items, members) else members
        value[:] = items
        return value

    def _read_mapping(self, note: Pairs, value: dict[Any, Any], plain: Any, options: list[Any], path: str) -> Any:
        if len(value) != len(note.items):  # a validator has changed it
            return value
        arguments = [(*get_args(one), Any, Any) for one in options if origin_of(one) in MAPPINGS]
        typed_dicts = [field_types(one) for one in options if is_typed_dict(origin_of(one))]
        key_types = [one[0] for one in arguments]
        pairs = []
        rows = zip(note.keys, note.items, value.items(), plain.items(), strict=True)
        for key_note, item_note, (key, item), (plain_key, part) in rows:
            place = field_path(path, plain_key)
            item_types = [one[1] for one in arguments] + [one[key] for one in typed_dicts if key in one]
            restored_key = self.read(key_note, key, plain_key, key_types, place)
            pairs.append((restored_key, self.read(item_note, item, part, item_types, place)))
        value.clear()  # it keeps its class, such as `OrderedDict`
        value.update(dict(pairs))
        return value

    def _read_instance(self, note: Pairs, instance: Any, plain: Any, path: str) -> Any:
        """A field of the type `Any` may still hold plain data."""
        model = model_class(type(instance))
        item_notes = dict(zip(plain, note.items, strict=True))
        for name, value in model.field_values(instance).items():
            alias = model.fields[name].alias
            key = alias if alias in plain else name
            annotations = [model.types.get(name, Any)]
            restored = self.read(item_notes.get(key), value, plain.get(key), annotations, f"{path}.{name}")
            if restored is not value:
                model.set_field(instance, name, restored)
        return instance


def _asks_for_plain(options: list[Any], plain: Any, leaf: Any) -> bool:
    """Whether the annotation prefers the plain form, as `order_id: str` does for a UUID."""
    return any(conforms(plain, one) for one in options) and not any(conforms(leaf, one) for one in options)


def _read_member(name: str, plain: Any, options: list[Any], path: str) -> Any:
    cls = class_named(name, options)
    if cls is not None and issubclass(cls, Enum):
        return instance_of(cls, plain, path)
    if any(one not in (Any, object, type(None)) for one in options):  # such as `str`, or the enum under a new name
        return plain
    cure = f"name {name} in the annotation or in returns=, or store its `.value`, as `to_json` does"
    raise EnumNeedsType(path, f"a member of the enum {name} would come back as its value: {cure}")
